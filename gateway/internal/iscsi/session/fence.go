package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// responseFence orders one response against those on the session's other connections, if TaskReporting requires it (RFC
// 7143 section 4.2.2.3.3). The response is sent after the initiator has acknowledged everything queued earlier on the
// other connections. PDUs queued there later are sent after it has acknowledged the response.
//
//	connection of the response   ... | response, NOP-In | ...
//	another one                  ... NOP-In | barrier   | ...
//
// The NOP-Ins request a reply, which acknowledges the earlier PDUs. Fences are queued in the same order on all
// connections, so they cannot deadlock.
type responseFence struct {
	conn *Conn   // of the response
	rest []*Conn // connections that have a barrier
	sent bool
	sn   pdu.StatSN // of the response, once sent
	age  int        // ticks
	done bool
}

// responseFenceTicks is the number of ticks after which a response fence is lifted without the acknowledgement.
const responseFenceTicks = 8

// responseFences are the unfinished response fences of a session, oldest first.
type responseFences []*responseFence

// tick advances the time. An initiator acknowledges nothing on a dead connection, so the response to a task management
// function is sent after at most 2 s regardless.
func (l responseFences) tick() {
	for _, f := range l {
		f.age++
		if f.age >= responseFenceTicks {
			f.done = true
		}
	}
}

// update reevaluates the fences after an acknowledgement or the loss of a connection. conns are the session's
// connections.
func (l *responseFences) update(conns []*Conn) {
	if len(*l) == 0 {
		return
	}
	*l = slices.DeleteFunc(*l, func(f *responseFence) bool {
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
	f := &responseFence{conn: q.conn}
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
		return q.cursor.sent == 0 && !f.open()
	case !i.reached:
		i.reached = true
		f.conn.flag()
	}
	return true
}

// open reports whether everything before the barriers was sent and acknowledged.
func (f *responseFence) open() bool {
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

// pass records that the response of f was the last PDU sent on q.
func (q *sendQueue) pass(f *responseFence) {
	if f != nil && f.conn == q.conn {
		f.sent = true
		f.sn = q.statSN - 1
	}
}
