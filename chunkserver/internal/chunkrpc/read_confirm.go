package chunkrpc

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// join brings together the result of a read and its confirmation, which are obtained concurrently. Whichever comes
// second responds, so no goroutine waits. An error needs the confirmation too: a lost block may have been overwritten.
type join struct {
	result       *chunkwire.Response
	confirmation multiraft.Reply
	halfDone     atomic.Bool
}

// confirmed records the read's result, and returns the response to send. If it returns nil, the confirmation will
// respond, and the caller must not use the read any more.
func (r *read) confirmed(result *chunkwire.Response) *chunkwire.Response {
	r.join.result = result
	return r.joinHalf()
}

// confirmation is a read as the waiter for its confirmation.
type confirmation read

// Done implements multiraft.Waiter.
func (c *confirmation) Done(res multiraft.Reply) {
	r := (*read)(c)
	r.join.confirmation = res
	p := r.joinHalf()
	if p != nil {
		r.respond(p)
	}
}

// joinHalf returns nil to its first caller, and the response to the second.
func (r *read) joinHalf() *chunkwire.Response {
	j := &r.join
	second := j.halfDone.Swap(true)
	switch {
	case !second:
		return nil
	case j.confirmation.Status != multiraft.Done:
		release(j.result)
		return reply(r.id, &j.confirmation)
	}
	return j.result
}
