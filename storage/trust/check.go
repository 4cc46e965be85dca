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

// Claim is a request to authorize a caller.
type Claim struct {
	Caller Caller
	// Rank is the role of the user whose token came with the call.
	Rank Rank
	// Subject names the method or operation in messages. Right is nil if the permission table has no entry for it.
	Subject string
	Right   *Right
	// Access is the access mode in the metadata, which the active metaserver knows before its Identity does. The
	// stricter of the two applies.
	Access metav1.Access
}

// Refusal is the error for an unauthorized caller. It is also a gRPC status.
type Refusal struct {
	code codes.Code
	err  error
}

func (r *Refusal) Error() string { return r.err.Error() }

// GRPCStatus returns the status for a gRPC caller.
func (r *Refusal) GRPCStatus() *status.Status {
	s := status.New(r.code, r.Error())
	if with, err := s.WithDetails(&metav1.Removed{}); err == nil && errors.Is(r.err, ErrRemoved) {
		return with
	}
	return s
}

// Unknown returns the Refusal for a caller whose certificate or token is not valid.
func Unknown(format string, args ...any) error {
	return &Refusal{codes.Unauthenticated, fmt.Errorf(format, args...)}
}

func denied(format string, args ...any) error {
	return &Refusal{codes.PermissionDenied, fmt.Errorf(format, args...)}
}

// Check returns a *Refusal unless the caller is authorized. It logs and counts refusals.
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
		return denied("%s has no entry in the permission table", c.Subject)
	case r.BySecret:
		return nil
	case c.Caller.Refused != nil:
		return Unknown("the machine %.63q is refused: %w", c.Caller.Name, c.Caller.Refused)
	case r.Allows(&c.Caller.Machine, c.Rank):
		return nil
	case c.Rank != NoRank:
		return denied("%s is for %v, and this token has the role %v", c.Subject, r, c.Rank)
	case c.Caller.Stranger:
		return Unknown("%s is refused, because this cluster of ashlar dev belongs to another user or machine: "+
			"ask its user for a token (ashlar user create), and save it here (ashlar context add)", c.Subject)
	case access == metav1.Access_ACCESS_OPEN, access == metav1.Access_ACCESS_MIXED && !r.Always:
		return nil
	case c.Caller.ID != "":
		return denied("%s is for %v, and the machine %q has %v", c.Subject, r, c.Caller.Name, c.Caller.Roles)
	case r.Least == NoRank:
		return Unknown("%s is for %v, and the caller presented no certificate: give its machine one with ashlar machine token and ashlar machine join",
			c.Subject, r)
	}
	return Unknown("%s needs a certificate or token in this cluster: run ashlar as root on the machine of a metaserver, "+
		"or get a token there (ashlar user create) and save it here (ashlar context add)", c.Subject)
}

// refusalsLogged limits the refusals that are logged per minute. All are counted.
const refusalsLogged = 100

// refusals counts refusals.
type refusals struct {
	total atomic.Uint64

	mu     sync.Mutex
	minute time.Time
	logged int
}

// add counts a refusal, and reports whether it should be logged.
func (r *refusals) add() bool {
	r.total.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.minute) > time.Minute {
		r.minute = time.Now()
		r.logged = 0
	}
	r.logged++
	return r.logged <= refusalsLogged
}

// Refuse logs and counts the refusal of a caller, and returns err.
func (i *Identity) Refuse(c *Caller, subject string, err error) error {
	if i != nil && i.refusals.add() {
		i.log.Warn("refused a caller", zap.String("from", c.Address), zap.String("call", subject), zap.Error(err))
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

// CheckChunkserver refuses a raft stream from a machine other than the one that the chunkserver is registered to.
func (i *Identity) CheckChunkserver(c *Caller, id uint64) error {
	const subject = "a raft stream"
	if err := i.Check(&Claim{Caller: *c, Subject: subject, Right: &chunkservers}); err != nil {
		return err
	}
	k := i.now()
	if own, ok := k.state.GetChunkservers()[id]; ok && own != c.ID && k.closed() {
		return i.Refuse(c, subject, denied("chunkserver %d is registered to a machine other than %q: a moved disk has to register with a metaserver first", id, c.Name))
	}
	return nil
}

// Gate authorizes the operations of one chunk stream. It is not safe for concurrent use. The zero value allows
// everything.
type Gate struct {
	id     *Identity
	caller Caller
	// barred has a bit set for each operation that the caller may not send.
	barred uint64
	// noHost is set if the caller may not act for hosts.
	noHost bool
}

// Gate returns the Gate for a chunk stream, or refuses a caller that may not use one at all.
func (i *Identity) Gate(c *Caller) (Gate, error) {
	g := Gate{id: i, caller: *c}
	for op := range operations {
		if g.claim(op).judge(i.State().GetAccess()) != nil {
			g.barred |= 1 << op
		}
	}
	g.noHost = g.hostClaim().judge(i.State().GetAccess()) != nil
	return g, i.Check(&Claim{Caller: *c, Subject: "a request stream", Right: &writers})
}

func (g *Gate) claim(op chunkv1.Op) *Claim {
	return &Claim{Caller: g.caller, Subject: op.String(), Right: Operation(op)}
}

func (g *Gate) hostClaim() *Claim {
	return &Claim{Caller: g.caller, Subject: "a request with the initiator id of a host", Right: &gateways}
}

// CheckHost returns a *Refusal unless the caller may send requests with the initiator id of a host.
func (g *Gate) CheckHost() error {
	if !g.noHost {
		return nil
	}
	return g.id.Check(g.hostClaim())
}

// Check returns a *Refusal unless the caller may send op, an operation of api/chunk/v1. Unknown operations pass, and
// the chunkserver rejects them.
func (g *Gate) Check(op uint32) error {
	if g.barred>>op&1 == 0 {
		return nil
	}
	return g.id.Check(g.claim(chunkv1.Op(op)))
}
