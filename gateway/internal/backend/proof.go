package backend

import (
	"context"
	"errors"
	"sync/atomic"
)

// Command is a running command of a front end. A Backend finds it in the context of an operation, and reaches the
// initiator through it.
type Command interface {
	// AwaitProof implements Proof.Await for this command.
	AwaitProof(ctx context.Context, p *Proof) error
	// OnReceipt implements the function OnReceipt for this command.
	OnReceipt(notify func(received bool))
}

type commandKey struct{}

// WithCommand returns a context for the Backend operations of c.
func WithCommand(ctx context.Context, c Command) context.Context {
	return context.WithValue(ctx, commandKey{}, c)
}

// ErrNoCommand is returned by Proof.Await if its context does not belong to a running command.
var ErrNoCommand = errors.New("backend: context does not belong to a running command")

// Proof is a liveness check: it holds back commands that their initiator may have abandoned. A gateway that resumes
// after a hang still has commands in its sockets, and the initiator may have retried them through another gateway.
//
// A Proof stands for a point in time, which its first Await sets. A command may proceed once its initiator has shown,
// at or after that point, that it is still waiting for the command. The front end decides how; iSCSI uses a ping.
//
// The zero value is ready to use. All sessions whose commands use the same Proof must share one LogicalClock.
type Proof struct {
	at atomic.Uint64
	// Arrival puts the point in time before all connections, for a gateway that has never hung. The arrival of a
	// command is then proof enough, unless the command has been delayed.
	Arrival bool
}

// Await blocks until the initiator has shown that it is still waiting for the command of ctx, which is the context
// passed to the Backend or derived from it. If ctx ends first, Await returns its cause.
func (p *Proof) Await(ctx context.Context) error {
	c, ok := ctx.Value(commandKey{}).(Command)
	if !ok {
		return ErrNoCommand
	}
	return c.AwaitProof(ctx, p)
}

// Time returns the point in time of p. The first call takes it from clock.
func (p *Proof) Time(clock *LogicalClock) LogicalTime {
	if !p.Arrival && p.at.Load() == 0 {
		p.at.CompareAndSwap(0, uint64(clock.Next()))
	}
	return LogicalTime(p.at.Load())
}

// LogicalTime is a reading of a LogicalClock. 0 precedes all others.
type LogicalTime uint64

// LogicalClock orders proofs and pings. The zero value is ready to use. It is safe for concurrent use.
type LogicalClock struct{ last atomic.Uint64 }

// Next returns a LogicalTime that is later than all previous ones.
func (c *LogicalClock) Next() LogicalTime { return LogicalTime(c.last.Add(1)) }

// Now returns the latest LogicalTime.
func (c *LogicalClock) Now() LogicalTime { return LogicalTime(c.last.Load()) }

// OnReceipt registers a callback for the status of the command of ctx, which is the context passed to the Backend or
// derived from it. received is true when the initiator has acknowledged the status, and false if the status is
// dropped or its connection ends first.
//
// Only the goroutine that executes the command may call OnReceipt. notify is called at most once, with the session's
// mutex held. It must not block or call into the session.
func OnReceipt(ctx context.Context, notify func(received bool)) {
	if c, ok := ctx.Value(commandKey{}).(Command); ok {
		c.OnReceipt(notify)
	}
}
