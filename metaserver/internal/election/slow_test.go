package election

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// slowCandidate is a candidate for which etcd's responses to all calls but keep-alive requests are late.
type slowCandidate struct {
	*Election
	client *clientv3.Client
	delay  atomic.Int64
	// cut holds back all requests while it is set.
	cut atomic.Bool
	// terms receives each term that the candidate leads.
	terms chan *Term
	// lastTxn is the last transaction that writes.
	lastTxn atomic.Pointer[pb.TxnRequest]
}

const testTTL = 2 * time.Second

func campaign(t *testing.T, etcd *testetcd.Etcd, delay time.Duration) *slowCandidate {
	t.Helper()
	s := &slowCandidate{terms: make(chan *Term, 100)}
	s.delay.Store(int64(delay))
	late := func(ctx context.Context, method string, q, r any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if txn, ok := q.(*pb.TxnRequest); ok && len(txn.GetSuccess()) > 0 {
			s.lastTxn.Store(txn)
		}
		s.awaitLink(ctx)
		if err := invoke(ctx, method, q, r, cc, o...); err != nil {
			return err
		}
		return wait.Sleep(ctx, time.Duration(s.delay.Load()))
	}
	streams := func(
		ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		s.awaitLink(ctx)
		return open(ctx, d, cc, method, o...)
	}
	var err error
	s.client, err = clientv3.New(clientv3.Config{
		Endpoints: []string{etcd.Address}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(network.Dialer(&net.Dialer{})), grpc.WithChainUnaryInterceptor(late), grpc.WithChainStreamInterceptor(streams),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Election = New(Options{Etcd: etcdclient.Of(s.client), Prefix: "/" + t.Name(), TTL: testTTL, Log: zap.NewNop()})
	var wg sync.WaitGroup
	wg.Go(func() {
		_ = s.Run(t.Context(), nil, func(ctx context.Context, term *Term) error {
			s.terms <- term
			<-ctx.Done()
			return nil
		})
	})
	t.Cleanup(func() {
		wg.Wait()
		s.client.Close()
	})
	return s
}

// awaitLink waits until the candidate is not cut off, or ctx is done.
func (s *slowCandidate) awaitLink(ctx context.Context) {
	for s.cut.Load() && ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
}

func (s *slowCandidate) elected(t *testing.T) *Term {
	t.Helper()
	select {
	case term := <-s.terms:
		return term
	case <-time.After(40 * time.Second):
		t.Fatal("not elected")
		return nil
	}
}

// await waits for a condition.
var await = testenv.Poll{Limit: 2 * longTTL, Every: 5 * time.Millisecond}.Eventually

// TestElectedWhileSlow: a candidate is elected although each response takes longer than the lease.
func TestElectedWhileSlow(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		etcd := testetcd.New(t, "10.0.0.250:2379")
		if term := campaign(t, etcd, testTTL+100*time.Millisecond).elected(t); !term.Valid() {
			t.Error("the term is not valid")
		}
	})
}

// TestTermOutlastsSlowEtcd: the term continues on the long lease, and a failover is fast again afterwards.
func TestTermOutlastsSlowEtcd(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		etcd := testetcd.New(t, "10.0.0.250:2379")
		s := campaign(t, etcd, 0)
		term := s.elected(t)
		onShort := func() bool { return len(term.leases()) == 2 }
		await(t, "the short lease", onShort)
		standby := campaign(t, etcd, 0)
		s.delay.Store(int64(2 * testTTL))
		await(t, "the pause", func() bool { return !term.Valid() })
		s.delay.Store(0) // the move is in flight, and its response comes after the short lease would have expired
		await(t, "the long lease", func() bool { return !onShort() || !term.Lasts() })
		if !term.Valid() || len(standby.terms) > 0 {
			t.Fatalf("valid: %v; terms of the standby: %d", term.Valid(), len(standby.terms))
		}
		toLong := s.lastTxn.Load()
		await(t, "the short lease again", func() bool {
			r, err := s.client.Get(t.Context(), term.Key())
			return err == nil && len(r.Kvs) == 1 && r.Kvs[0].Lease != int64(term.long.id)
		})
		if r, err := pb.NewKVClient(s.client.ActiveConnection()).Txn(t.Context(), toLong); err != nil || r.GetSucceeded() {
			t.Errorf("a delayed move took effect: %v, %v", r, err)
		}
		if _, err := s.client.Revoke(t.Context(), term.leases()[0]); err != nil {
			t.Fatal(err)
		}
		standby.elected(t)
		await(t, "the end of the term", func() bool { return !term.Lasts() })
	})
}

// TestMoveComesTooLate: a term that is cut off is paused before another begins, and its delayed move does not resume it.
func TestMoveComesTooLate(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		etcd := testetcd.New(t, "10.0.0.250:2379")
		s := campaign(t, etcd, 0)
		term := s.elected(t)
		await(t, "the short lease", func() bool {
			r, err := s.client.Get(t.Context(), term.Key())
			s.cut.Store(err == nil && len(r.Kvs) == 1 && r.Kvs[0].Lease != int64(term.long.id))
			return s.cut.Load()
		})
		next := campaign(t, etcd, 0).elected(t)
		await(t, "the end of the term", func() bool {
			if term.Valid() {
				t.Fatal("two terms are valid")
			}
			s.cut.Store(false)
			return !term.Lasts()
		})
		if !next.Lasts() || len(s.terms) > 0 {
			t.Errorf("the next term lasts: %v; further terms of the first candidate: %d", next.Lasts(), len(s.terms))
		}
	})
}
