package trust

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Claim is a caller's claim to a right.
type Claim struct {
	Caller Caller
	// Rank is that of the user whose token came with the call.
	Rank Rank
	// Subject names the method or operation for people. Right is nil for one that the table lacks.
	Subject string
	Right   *Right
	// Access is the one on record, which the active metaserver knows before its Identity does. The stricter one counts.
	Access metav1.Access
}

// Refusal is the answer to a caller without the right. It is a status of gRPC too.
type Refusal struct {
	code codes.Code
	err  error
}

func (r *Refusal) Error() string { return r.err.Error() }

// GRPCStatus returns the answer for a caller of gRPC.
func (r *Refusal) GRPCStatus() *status.Status {
	s := status.New(r.code, r.Error())
	if with, err := s.WithDetails(&metav1.Removed{}); err == nil && errors.Is(r.err, ErrRemoved) {
		return with
	}
	return s
}

// Unknown returns the refusal of a caller whose certificate or token does not count.
func Unknown(format string, args ...any) error {
	return &Refusal{codes.Unauthenticated, fmt.Errorf(format, args...)}
}

func denied(format string, args ...any) error {
	return &Refusal{codes.PermissionDenied, fmt.Errorf(format, args...)}
}

// Check returns a *Refusal unless the claim holds. It logs and counts a refusal.
func (i *Identity) Check(c *Claim) error {
	if err := c.judge(max(c.Access, i.State().GetAccess())); err != nil {
		return i.Refuse(&c.Caller, c.Subject, err)
	}
	return nil
}

func (c *Claim) judge(access metav1.Access) error {
	r := c.Right
	switch {
	case r == nil:
		return denied("%s has no row in the table of rights", c.Subject)
	case r.BySecret:
		return nil
	case c.Caller.Refused != nil:
		return Unknown("the machine %.63q is refused: %w", c.Caller.Name, c.Caller.Refused)
	case r.Allows(&c.Caller.Machine, c.Rank):
		return nil
	case c.Rank != NoRank:
		return denied("%s is for %v, and this token has the role %v", c.Subject, r, c.Rank)
	case access == metav1.Access_ACCESS_OPEN, access == metav1.Access_ACCESS_MIXED && !r.Always:
		return nil
	case c.Caller.ID != "":
		return denied("%s is for %v, and the machine %q has %v", c.Subject, r, c.Caller.Name, c.Caller.Roles)
	case r.Least == NoRank:
		return Unknown("%s is for %v, and the caller has shown no certificate: give its machine one with ashlar machine token and ashlar machine join",
			c.Subject, r)
	}
	return Unknown("%s needs a certificate or token in this cluster: run ashlar as root on the machine of a metaserver, "+
		"or get a token there (ashlar user create) and keep it here (ashlar context add)", c.Subject)
}

// refusalsLogged bounds the refusals in the log of one minute. All are counted.
const refusalsLogged = 100

// refusals counts refusals.
type refusals struct {
	total atomic.Uint64

	mu     sync.Mutex
	minute time.Time
	logged int
}

// add counts a refusal, and returns whether the log has room for it.
func (r *refusals) add() bool {
	r.total.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.minute) > time.Minute {
		r.minute, r.logged = time.Now(), 0
	}
	r.logged++
	return r.logged <= refusalsLogged
}

// Refuse logs and counts the refusal of a caller, and returns err.
func (i *Identity) Refuse(c *Caller, subject string, err error) error {
	if i != nil && i.refusals.add() {
		i.log.Warn("a caller is refused", zap.String("from", c.Address), zap.String("call", subject), zap.Error(err))
	}
	return err
}

// Refusals returns the number of refusals so far.
func (i *Identity) Refusals() uint64 {
	if i == nil {
		return 0
	}
	return i.refusals.total.Load()
}

// CheckChunkserver refuses a stream of raft from a machine that the chunkserver is not on record for.
func (i *Identity) CheckChunkserver(c *Caller, id uint64) error {
	const subject = "a stream of raft"
	if err := i.Check(&Claim{Caller: *c, Subject: subject, Right: &chunkservers}); err != nil {
		return err
	}
	k := i.now()
	if own, ok := k.state.GetChunkservers()[id]; ok && own != c.ID && k.closed() {
		return i.Refuse(c, subject, denied("chunkserver %d is on record for another machine than %q: a disk that has moved needs a metaserver", id, c.Name))
	}
	return nil
}

// Gate checks the operations of one chunk stream. One goroutine uses it. The zero value allows all.
type Gate struct {
	id     *Identity
	caller Caller
	// barred has a bit for each number of an operation that the caller may not send.
	barred uint64
}

// Gate returns the Gate for a chunk stream, or refuses a caller without any right there.
func (i *Identity) Gate(c *Caller) (Gate, error) {
	g := Gate{id: i, caller: *c}
	for op := range operations {
		if g.claim(op).judge(i.State().GetAccess()) != nil {
			g.barred |= 1 << op
		}
	}
	return g, i.Check(&Claim{Caller: *c, Subject: "a stream of requests", Right: &gateways})
}

func (g *Gate) claim(op chunkv1.Op) *Claim {
	return &Claim{Caller: g.caller, Subject: op.String(), Right: Operation(op)}
}

// Check returns a *Refusal unless the caller may send the operation with a number of api/chunk/v1. An unknown number
// passes, and the chunkserver answers that it is unknown.
func (g *Gate) Check(op uint32) error {
	if g.barred>>op&1 == 0 {
		return nil
	}
	return g.id.Check(g.claim(chunkv1.Op(op)))
}
