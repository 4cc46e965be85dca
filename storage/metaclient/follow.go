package metaclient

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// follower is a grpc.ClientConnInterface that sends each call to the active metaserver.
type follower struct {
	c *Client
	// timeout bounds a call that has no deadline. Zero means no bound.
	timeout time.Duration
	// settle makes a retried removal succeed if it finds nothing, because the earlier attempt removed it.
	settle bool
}

// Invoke retries one call until it gets a response or ctx is done.
func (f *follower) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if _, bounded := ctx.Deadline(); !bounded && f.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.timeout)
		defer cancel()
	}
	if entryMethods[method] {
		if err := f.c.CheckLevel(ctx); err != nil {
			return err
		}
	}

	bare := ctx
	request := requestID(ctx)
	a := pendingCall{c: f.c, request: request, said: map[string]string{}}
	defer awaited.On(ctx, a.text)()
	if deadline, bounded := ctx.Deadline(); bounded && f.timeout > 0 && time.Until(deadline) > 2*lastLookBefore {
		defer during(bare, time.Until(deadline)-lastLookBefore, a.look)()
	}
	ctx = outgoing(ctx, request)
	begin := time.Now()
	var failed attempts
	for {
		if err := passGates(ctx, opts); err != nil {
			return err
		}
		addr, err := f.attempt(ctx, method, args, reply, opts)
		if f.timeout > 0 { // a daemon instead continues as if the metaservers were down
			err = f.c.distrust.explain(err, addr, f.c.Addresses)
		}
		a.answered(addr, err)
		code := status.Code(err)
		switch {
		case err == nil:
			return nil
		case f.settle && failed.mayHaveApplied && code == codes.NotFound:
			return f.settled(bare, args, reply, err)
		case code == codes.Unauthenticated: // a standby may have stale trust state, so the next call tries another one
			f.c.next(addr)
			return err
		case !retryable(err):
			return err
		case ctx.Err() != nil:
			return cmp.Or(a.unfinished(addr, begin, err), expired(ctx, cmp.Or(failed.addr, addr), time.Since(begin), cmp.Or(failed.err, err)))
		}
		failed.record(addr, err)

		// A call that waits on purpose can time out at a healthy metaserver, so it stays with that one.
		waitedOut := code == codes.DeadlineExceeded && waits(args)
		redirected := !waitedOut && f.c.redirect(addr, err)
		if pause := failed.nextPause(redirected); pause > 0 && sleep(ctx, pause) != nil {
			return cmp.Or(a.unfinished(addr, begin, err), expired(ctx, failed.addr, time.Since(begin), failed.err))
		}
	}
}

// attempt sends a call once and returns the address that it went to.
func (f *follower) attempt(ctx context.Context, method string, args, reply any, opts []grpc.CallOption) (string, error) {
	f.c.start(ctx)
	addr, conn, err := f.c.conn()
	if err != nil {
		return addr, err
	}
	if waits(args) {
		select {
		case f.c.waits <- struct{}{}:
			defer func() { <-f.c.waits }()
		case <-ctx.Done():
			return addr, status.FromContextError(ctx.Err()).Err()
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if m, ok := reply.(proto.Message); ok {
		proto.Reset(m)
	}
	sent := time.Now()
	defer during(ctx, f.c.patience(addr), func(ctx context.Context) {
		f.c.leave(ctx, addr, sent, func() { f.c.seek(ctx, addr) }, func() { cancel(nil) })
	})()
	defer during(ctx, f.c.attempt/2, func(ctx context.Context) {
		f.c.awaitSilence(ctx, addr)
		cancel(errSilent)
	})()
	var trailer metadata.MD
	var from peer.Peer
	err = conn.Invoke(ctx, method, args, reply, append(slices.Clip(opts), grpc.Trailer(&trailer), grpc.Peer(&from))...)
	if status.Code(err) == codes.Canceled && errors.Is(context.Cause(ctx), errSilent) {
		err = errSilent
	}
	switch {
	case active(err):
		f.c.answered(addr)
		changed.Of(ctx).Read(trailer.Get(changed.Key))
		f.c.listed(trailer.Get(MetaserversKey), trust.CallerOf(peer.NewContext(ctx, &from)).Secure)
	case ctx.Err() != nil && !waits(args):
		f.c.unanswered(addr, sent)
	}
	return addr, err
}

// during runs f after a delay, unless stop has been called by then. stop cancels f and waits for it.
func during(ctx context.Context, delay time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(done)
		f(ctx)
	})
	return func() {
		cancel()
		if !timer.Stop() {
			<-done
		}
	}
}

// NewStream opens a stream to the metaserver that is believed to be active. It does not retry.
func (f *follower) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	f.c.start(ctx)
	addr, conn, err := f.c.conn()
	if err != nil {
		return nil, err
	}
	s, err := conn.NewStream(outgoing(ctx, newRequestID()), desc, method, opts...)
	if err != nil {
		f.c.redirect(addr, err)
	}
	return s, err
}

// settled reconstructs the response of a removal that an earlier attempt made, but whose response was lost.
func (f *follower) settled(ctx context.Context, args, reply any, found error) error {
	var iqn string
	switch r := args.(type) {
	case *metav1.DeleteVolumeRequest, *metav1.DeleteTargetRequest:
		return nil
	case *metav1.UnmapLUNRequest:
		iqn = r.GetIqn()
	case *metav1.DenyInitiatorRequest:
		iqn = r.GetIqn()
	default:
		return found
	}
	return f.Invoke(ctx, metav1.Admin_ShowTarget_FullMethodName, &metav1.ShowTargetRequest{Iqn: iqn}, reply)
}

// retryable reports whether a call that failed with err may succeed on another metaserver, or on the same one later.
func retryable(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable:
		return true
	case codes.DeadlineExceeded, codes.Canceled:
		// Either the attempt or the whole call timed out. The caller checks its context.
		return !errors.Is(err, errClosed)
	case codes.FailedPrecondition:
		_, ok := notActive(err)
		return ok
	}
	return false
}

// notActive returns the detail of a standby's error.
func notActive(err error) (*metav1.NotActive, bool) {
	s, ok := status.FromError(err)
	if !ok || s.Code() != codes.FailedPrecondition {
		return nil, false
	}
	for _, d := range s.Details() {
		if n, ok := d.(*metav1.NotActive); ok {
			return n, true
		}
	}
	return nil, false
}

// activeOf returns the address that err names as the active metaserver, empty when it names none.
func activeOf(err error) string {
	n, _ := notActive(err)
	return n.GetActive()
}

// why returns what prevents the metaserver that returned err from becoming active, or "" if unknown.
func why(err error) string {
	n, _ := notActive(err)
	return n.GetWhy()
}

// expired returns the error of a call whose context was done before a metaserver responded. last is the error of the
// last attempt, whose NotActive detail is preserved.
func expired(ctx context.Context, addr string, after time.Duration, last error) error {
	code := codes.DeadlineExceeded
	if ctx.Err() == context.Canceled {
		code = codes.Canceled
	}
	st := status.New(code, fmt.Sprintf("no metaserver answered within %v; %s was asked last: it %s",
		after.Round(10*time.Millisecond), addr, reason(last)))
	if n, ok := notActive(last); ok {
		if with, err := st.WithDetails(n); err == nil {
			st = with
		}
	}
	return st.Err()
}

// UnfinishedError is the error of a call that reached its deadline at an active metaserver that responds to other calls.
// Its gRPC code is DeadlineExceeded.
type UnfinishedError struct {
	Address string
	After   time.Duration
	// Awaited is what the metaserver was waiting for, such as "repository offsite". It is empty if that is unknown.
	Awaited string
}

func (e *UnfinishedError) Error() string {
	because := ""
	if e.Awaited != "" {
		because = ", because it is waiting for " + e.Awaited
	}
	return fmt.Sprintf("the metaserver at %s is active, but has not finished the request within %v%s; a change may still take effect",
		e.Address, e.After.Round(10*time.Millisecond), because)
}

// GRPCStatus lets package status read the error.
func (e *UnfinishedError) GRPCStatus() *status.Status {
	return status.New(codes.DeadlineExceeded, e.Error())
}

// unfinished returns an UnfinishedError if the last attempt of a call has timed out with err, although the metaserver at
// addr has recently responded as the active one. Otherwise it returns nil.
func (a *pendingCall) unfinished(addr string, began time.Time, err error) error {
	c := a.c
	what := a.lastAwaited()
	active := what != "" || c.activeSince(addr, began) && c.activeSince(addr, time.Now().Add(-c.attempt))
	if status.Code(err) != codes.DeadlineExceeded || !active {
		return nil
	}
	return &UnfinishedError{Address: addr, After: time.Since(began), Awaited: what}
}

// outgoing adds the metadata of every call.
func outgoing(ctx context.Context, request string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, ProtocolKey, Protocol, RequestKey, request)
}

// requestID returns the id that the caller has chosen for a call, or else a new one.
func requestID(ctx context.Context) string {
	md, _ := metadata.FromOutgoingContext(ctx)
	if chosen := md[RequestKey]; len(chosen) > 0 {
		return chosen[0]
	}
	return newRequestID()
}

// newRequestID returns a random id for a call.
func newRequestID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // crypto/rand.Read never fails: it crashes the process instead
	return hex.EncodeToString(b[:])
}

// sleep waits for a random time between d/2 and d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	return wait.Sleep(ctx, d/2+mrand.N(d/2+1))
}
