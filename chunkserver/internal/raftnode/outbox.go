package raftnode

import "github.com/ashlar-storage/ashlar/storage/layout"

// outbox batches messages by their destination. The zero value is empty. It is not safe for concurrent use.
type outbox struct {
	messages map[layout.ChunkserverID][]Message
	to       []layout.ChunkserverID // the keys of messages, in insertion order
}

// add buffers a message until send.
func (o *outbox) add(to layout.ChunkserverID, m Message) {
	if o.messages == nil {
		o.messages = map[layout.ChunkserverID][]Message{}
	}
	msgs, ok := o.messages[to]
	if !ok {
		o.to = append(o.to, to)
	}
	o.messages[to] = append(msgs, m)
}

// send passes all messages to the network.
func (o *outbox) send(net Network) {
	for _, to := range o.to {
		if msgs := o.messages[to]; len(msgs) > 0 {
			net.Send(to, msgs)
			clear(msgs)
			o.messages[to] = msgs[:0]
		}
	}
}
