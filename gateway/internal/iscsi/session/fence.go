package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// fence keeps one response of a session with several connections in order with the others, if TaskReporting
// requires that (RFC 7143 section 4.2.2.3.3). The response is sent after the initiator has acknowledged everything
// queued earlier on the other connections. PDUs queued later there are sent after the initiator has acknowledged
// the response.
//
//	connection of the response   ... | response, NOP-In | ...
//	another one                  ... NOP-In | barrier   | ...
//
// The NOP-Ins ask for an answer, which acknowledges the earlier PDUs. Fences are queued in the same order on all
// connections, so they never wait for each other.
type fence struct {
	conn *Conn   // of the response
	rest []*Conn // connections that have a barrier
	sent bool
	sn   pdu.StatSN // of the response, once sent
	age  int        // ticks
	done bool
}

// fenceTicks is the number of ticks after which a fence is lifted without the acknowledgement.
const fenceTicks = 8

// responseFences are the fences of a session that are not done, oldest first.
type responseFences []*fence

// tick advances the time. If one connection is dead, its initiator acknowledges nothing there. The answer to a task
// management function then comes after at most 2 s.
func (l responseFences) tick() {
	for _, f := range l {
		if f.age++; f.age >= fenceTicks {
			f.done = true
		}
	}
}

// stir updates the fences after an acknowledgement or the loss of a connection. conns are those of the session.
func (l *responseFences) stir(conns []*Conn) {
	if len(*l) == 0 {
		return
	}
	*l = slices.DeleteFunc(*l, func(f *fence) bool {
		f.done = f.done || f.conn.closing || f.sent && f.sn.Less(f.conn.acked)
		return f.done
	})
	for _, c := range conns {
		if len(c.out) > 0 && c.out[0].fence != nil {
			c.flag()
		}
	}
}

// enqueueFenced queues a response with a fence, if one is needed.
func (q *sendQueue) enqueueFenced(i item) {
	s := q.s
	f := &fence{conn: q.conn}
	if s.params.TaskReporting != login.TaskReportingRFC3720 && !q.conn.closing {
		for _, o := range s.conns {
			if o != q.conn && !o.closing {
				f.rest = append(f.rest, o)
			}
		}
	}
	if len(f.rest) == 0 {
		q.enqueue(i)
		return
	}
	for _, o := range f.rest {
		if len(o.out) > 0 || o.acked != o.statSN {
			o.enqueueHeader(nopIn(s.tags.next()), statNext)
		}
		o.enqueue(item{fence: f, reached: len(o.out) == 0})
	}
	i.fence = f
	q.enqueue(i)
	q.enqueueHeader(nopIn(s.tags.next()), statNext)
	s.fences = append(s.fences, f)
}

// holds reports whether the item i, which is next in q, has to wait for a fence.
func (q *sendQueue) holds(i *item) bool {
	f := i.fence
	switch {
	case f == nil || f.done:
		return false
	case f.conn == q.conn:
		return q.cut.sent == 0 && !f.open()
	case !i.reached:
		i.reached = true
		f.conn.flag()
	}
	return true
}

// open reports whether everything before the barriers was sent and acknowledged.
func (f *fence) open() bool {
	for _, o := range f.rest {
		if o.closing {
			continue
		}
		if len(o.out) == 0 || o.out[0].fence != f || !o.out[0].reached || o.acked != o.statSN {
			return false
		}
	}
	return true
}

// pass notes that the response of f was sent on q as the last one.
func (q *sendQueue) pass(f *fence) {
	if f != nil && f.conn == q.conn {
		f.sent, f.sn = true, q.statSN-1
	}
}
