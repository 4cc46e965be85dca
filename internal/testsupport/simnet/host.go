package simnet

import "context"

// NewHost adds a node for some of the test's own connections, with an address and a port of its own. Faults and firewalls
// treat it like the test.
func (n *Network) NewHost(ip string) *Node {
	node := n.NewNode(ip)
	node.host = true
	return node
}

// IsTest reports whether the node stands for the test's own connections, or for some of them.
func (node *Node) IsTest() bool { return node.host }

type dialingNode struct{}

// Context returns a context whose connections belong to the node.
func (node *Node) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, dialingNode{}, node)
}

// nodeOf returns the node to which the connections of a context belong.
func (n *Network) nodeOf(ctx context.Context) *Node {
	if node, ok := ctx.Value(dialingNode{}).(*Node); ok {
		return node
	}
	return n.test
}
