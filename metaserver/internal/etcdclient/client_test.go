package etcdclient

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// three returns Members of three clients that connect to nothing.
func three() (*Client, []*clientv3.Client) {
	list := []*clientv3.Client{{}, {}, {}}
	return Of(list...), list
}

// hang waits for the end of an attempt.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestHangingMember: a call that a member does not answer goes on to the next one after attemptMax, and those after it go there at once.
func TestHangingMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, list := three()
		var asked atomic.Int64
		ask := func(ctx context.Context, c *clientv3.Client) (bool, error) {
			asked.Add(1)
			if c == list[0] {
				return false, hang(ctx)
			}
			return true, nil
		}
		for i, most := range []time.Duration{attemptMax + attemptPause, 0} {
			began := time.Now()
			if _, err := Read(t.Context(), m, ask); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > most || int(asked.Load()) != 2+i {
				t.Errorf("call %d took %v, and %d attempts in all", i, took, asked.Load())
			}
		}
	})
}

// TestPatientCall: a call that may take longer than attemptMax keeps no other one at a member that hangs.
func TestPatientCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, list := three()
		done := make(chan error)
		go func() {
			done <- m.Once(t.Context(), time.Minute, func(ctx context.Context, _ *clientv3.Client) error { return hang(ctx) })
		}()
		time.Sleep(attemptMax)
		synctest.Wait()
		if m.Current() != list[1] {
			t.Error("the member that hangs is still asked")
		}
		if err := <-done; !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if m.Current() != list[1] {
			t.Error("the end of the call has moved the others once more")
		}
	})
}

// TestSlowEtcd: a call takes only as long as its first attempt, and writes are not repeated once etcd is known to be slow.
func TestSlowEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 5 * time.Second
		m, list := three()
		var attempts atomic.Int64
		write := func(ctx context.Context, _ *clientv3.Client) (bool, error) {
			attempts.Add(1)
			select {
			case <-ctx.Done():
				return false, ctx.Err()
			case <-time.After(latency):
				return true, nil
			}
		}
		for i := range 3 {
			attempts.Store(0)
			began := time.Now()
			done, err := Write(t.Context(), m, write)
			if took := time.Since(began); !done || err != nil || took != latency {
				t.Errorf("write %d: %v after %v", i, err, took)
			}
			if i > 0 && attempts.Load() != 1 {
				t.Errorf("write %d was sent %d times", i, attempts.Load())
			}
		}
		if m.Current() != list[0] || m.WriteTime() != latency {
			t.Errorf("stays with the member that responded: %v; write time %v", m.Current() == list[0], m.WriteTime())
		}
	})
}

// TestLostRequests: a call is sent again after all members have lost it, as they do when their leader hangs.
func TestLostRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := three()
		began := time.Now()
		_, err := Write(t.Context(), m, func(ctx context.Context, _ *clientv3.Client) (bool, error) {
			if time.Since(began) < 3*attemptMax {
				return false, hang(ctx)
			}
			return true, nil
		})
		if took := time.Since(began); err != nil || took != 3*attemptMax {
			t.Errorf("%v after %v", err, took)
		}
	})
}

func TestRefused(t *testing.T) {
	for _, c := range []struct {
		err                 error
		refused, asksAnyway bool
	}{
		{nil, false, false},
		{errors.New("of the caller"), false, false},
		{context.DeadlineExceeded, false, true},
		{rpctypes.ErrRequestTooLarge, true, false},
		{rpctypes.ErrTooManyOps, true, false},
		{rpctypes.ErrNoSpace, true, false},
		{rpctypes.ErrPermissionDenied, true, false},
		{rpctypes.ErrDuplicateKey, true, false},
		{rpctypes.ErrLeaseNotFound, true, false},
		{fmt.Errorf("wrapped: %w", rpctypes.ErrCorrupt), true, false},
		{status.Error(codes.ResourceExhausted, "trying to send message larger than max"), true, false},
		{rpctypes.ErrTooManyRequests, false, true},
		{rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner), false, true},
		{rpctypes.ErrLeaderChanged, false, true},
		{rpctypes.ErrTimeoutDueToLeaderFail, false, true},
		{status.Error(codes.Unavailable, "connection refused"), false, true},
		{status.Error(codes.Unknown, "raft proposal dropped"), false, true},
	} {
		if Refused(c.err) != c.refused || transient(c.err) != c.asksAnyway {
			t.Errorf("%v: refused %v, asked again %v", c.err, Refused(c.err), transient(c.err))
		}
	}
}

// TestAll: what is asked of all members has the first answer of any, whatever the others do.
func TestAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, list := three()
		began := time.Now()
		err := m.All(t.Context(), time.Minute, func(ctx context.Context, c *clientv3.Client) error {
			switch c {
			case list[0]:
				return hang(ctx)
			case list[1]:
				return status.Error(codes.Unavailable, "connection refused")
			}
			time.Sleep(time.Second)
			return nil
		})
		if took := time.Since(began); err != nil || took != time.Second {
			t.Errorf("%v after %v", err, took)
		}
		if err := m.All(t.Context(), time.Minute, func(ctx context.Context, _ *clientv3.Client) error { return hang(ctx) }); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}
