package session

import (
	"context"
	"errors"
	"sync/atomic"
)

// Proof holds back commands that their initiator may have given up. A gateway that hung still has commands in its
// sockets when it resumes. By then their initiator may have repeated the work through another gateway. Await is
// called at the moment from which a command must be proven to be wanted:
//
//	Await ─► has its connection begun, or been sent a ping that is answered, since the first Await? ──► goes on
//	            │ no                                                                  ▲
//	            └──► NOP-In on the connection of the command ──► … ──► NOP-Out ───────┘
//
// The connection is still read meanwhile. If the initiator aborts the command, logs out or closes the connection
// before it answers, that is seen first and cancels the command. PDUs that follow the answer were sent after that
// moment.
//
// The zero value is a moment that has not come yet. All sessions whose commands use a Proof share the same Marks.
type Proof struct {
	mark atomic.Uint64
	// Arrival puts the moment before all connections, for a gateway that has never hung. Then only a late command needs a ping.
	Arrival bool
}

// Mark is a moment in the order of Marks; 0 is before all others.
type Mark uint64

// Marks orders moments and pings. The zero value is ready. Its methods may be called from any goroutine.
type Marks struct{ last atomic.Uint64 }

// next returns a moment that is later than all before.
func (m *Marks) next() Mark { return Mark(m.last.Add(1)) }

// now returns the last moment.
func (m *Marks) now() Mark { return Mark(m.last.Load()) }

// ErrNoCommand says that the context given to Await is not of a running command.
var ErrNoCommand = errors.New("session: the context is not of a running command")

// lateTicks is the number of ticks for which a command counts as wanted after it had all its data, or after a
// proof. In that time it may wait for memory or for earlier commands, and may be restarted.
const lateTicks = 4

// Await waits until the initiator has proven that it still wants the command of ctx. ctx is the context that the
// backend got, or one derived from it. The proof must be at or after the moment of this Proof, which the first Await
// of any command sets. A command that no longer counts as wanted (lateTicks) needs a proof from now on. If ctx ends
// first, Await returns its cause.
func (p *Proof) Await(ctx context.Context) error {
	t, _ := ctx.Value(taskKey{}).(*Task)
	if t == nil || t.stage != stageRunning {
		return ErrNoCommand
	}
	if !p.Arrival && p.mark.Load() == 0 {
		p.mark.CompareAndSwap(0, uint64(t.s.cfg.Marks.next()))
	}
	mark := Mark(p.mark.Load())
	if t.s.ticks.Load()-t.wanted.Load() >= lateTicks {
		mark = t.s.cfg.Marks.next()
	}
	if t.conn.provenAt() >= mark {
		return nil
	}
	for t.conn.provenAt() < mark {
		select {
		case <-t.s.cfg.Prove(t.conn, mark):
		case <-ctx.Done():
		}
		if ctx.Err() != nil { // also when both have come: the answer came after the event that ended the command
			return context.Cause(ctx)
		}
	}
	t.wanted.Store(t.s.ticks.Load())
	return nil
}

// taskKey is the key of the *Task in the context of its command.
type taskKey struct{}
