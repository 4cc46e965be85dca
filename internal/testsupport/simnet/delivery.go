package simnet

// jumboMTU is the MTU of all simulated interfaces.
const jumboMTU = 9000

// Delivery returns what TCP would report about the output, in bytes. It counts only the output over a link with a Fault, a
// rate or an outage; other output never waits.
func (c *conn) Delivery() (acknowledged, waiting uint64, mtu uint32) {
	r := c.node.network.route(c.node, c.peer.node)
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if !r.losesAcknowledgments() {
		o.acknowledged = o.delivered
	}
	return o.acknowledged, o.delivered - o.acknowledged + uint64(len(o.queue)), jumboMTU
}
