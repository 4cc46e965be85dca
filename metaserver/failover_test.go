package metaserver_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// TestFailover cuts the active metaserver off from etcd: it must have stopped being active before the other one begins,
// come back as a standby, and take over when the other one ends.
func TestFailover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn = "iqn.2026-11.com.example:one"
		c := newCluster(t, testcluster.Config{Metaservers: 2, Open: true})
		a, b := c.Metaservers[0], c.Metaservers[1]
		client := dial(t, b.Address)
		must(client.Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		if got := client.Addresses(); len(got) != 2 || got[1] != a.Address {
			t.Errorf("the client knows %v, want it to have been told %s", got, a.Address)
		}
		simnet.Current().Cut(a.Node, c.Etcd.Node)
		began := time.Now()
		eventually(t, "the second is active", func() bool {
			if b.Active() && a.Active() {
				t.Fatal("both are active")
			}
			return b.Active()
		})
		if took := time.Since(began); took > a.Config.Lease+2*time.Second {
			t.Errorf("the failover took %v", took)
		}
		must(client.Admin().ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn}))(t)
		c.Heal()
		eventually(t, "the first stands by", func() bool { return a.Ready() == nil && !a.Active() })
		b.Stop()
		eventually(t, "the first is active again", a.Active)
		must(client.Admin().ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn}))(t)
	})
}

// TestEtcdOutage takes etcd away for longer than the lease; the only metaserver waits and goes on.
func TestEtcdOutage(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		cfg := testConfig()
		a := start(t, cfg, metaserver.Options{})
		eventually(t, "it is active", a.Active)
		etcd.Stop()
		eventually(t, "it is not active", func() bool { return !a.Active() })
		if a.Ready() == nil {
			eventually(t, "it is not ready", func() bool { return a.Ready() != nil })
		}
		_, err := dial(t, a.address).Admin().ListVolumes(short(t), &metav1.ListVolumesRequest{})
		wantCode(t, err, codes.DeadlineExceeded, "is etcd reachable?")
		time.Sleep(time.Second)
		etcd.Start()
		eventually(t, "it is active again", a.Active)
	})
}

// TestQuestionBeforeAChange: a term outlives etcd for a while. Its metaserver then encourages no gateway to send a change.
func TestQuestionBeforeAChange(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Lease = time.Minute
		a := start(t, cfg, metaserver.Options{})
		eventually(t, "it is active", a.Active)
		node := dial(t, a.address).Node()
		asks := func(ctx context.Context, before bool, want codes.Code) {
			t.Helper()
			if _, err := node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: 9, BeforeChange: before}); status.Code(err) != want {
				t.Errorf("before a change: %v: %v", before, err)
			}
		}
		asks(t.Context(), true, codes.NotFound)
		etcd.Stop()
		asks(t.Context(), false, codes.NotFound)
		asks(short(t), true, codes.DeadlineExceeded)
		etcd.Start()
		asks(t.Context(), true, codes.NotFound)
	})
}

// TestOwnLeaseAfterAnOutage takes etcd away and ends the term, so that the metaserver can not give its lease back. It does so when
// etcd answers, and does not wait for the lease's end.
func TestOwnLeaseAfterAnOutage(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Lease = longLease
		a := start(t, cfg, metaserver.Options{})
		eventually(t, "it is active", a.Active)
		etcd.Stop()
		a.Term().End()
		eventually(t, "it is not active", func() bool { return !a.Active() })
		time.Sleep(3 * time.Second) // the attempts to give the lease back at once fail
		etcd.Start()
		begin := time.Now()
		eventually(t, "it is active again", a.Active)
		if took := time.Since(begin); took > longLease/6 {
			t.Errorf("it took %v", took)
		}
	})
}

func short(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// childEnv tells the test's program that it is to be a metaserver: the value is the address of etcd.
const childEnv = "METASERVER_TEST_CHILD"

// child runs a metaserver in a process of its own; it prints its address.
func child(etcd string) int {
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		return 1
	}
	cfg := testConfig()
	cfg.Etcd = []string{etcd}
	cfg.Listen = l.Addr().String()
	s, err := metaserver.New(cfg, metaserver.Options{Listener: l})
	if err != nil {
		return 1
	}
	fmt.Println(l.Addr())
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	_ = s.Run(ctx)
	return 0
}

// process runs a metaserver as a process of its own and returns its address.
func process(t *testing.T, etcd string) (*exec.Cmd, string) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+etcd)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return cmd, strings.TrimSpace(line)
}

// TestStopped stops the process of the active metaserver, lets another one take over, gives the stopped one a change to
// make, and resumes it: it must find out that its time is over before it makes the change.
func TestStopped(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := testConfig()
	cfg.Etcd = []string{startMembers(t).endpoints[0]}
	cfg.Lease = time.Minute
	cmd, address := process(t, cfg.Etcd[0])
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must(dial(t, address).Admin().CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:before"}))(t)
	b := start(t, cfg, metaserver.Options{})
	eventually(t, "the second stands by", func() bool { return b.Ready() == nil })
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the second is active", b.Active)
	// One attempt that only the stopped process gets: it is answered when the process resumes.
	answer := make(chan error, 1)
	go func() {
		_, err := onlyTo(t, address).CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:late"})
		answer <- err
	}()
	time.Sleep(300 * time.Millisecond)
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := <-answer; status.Code(err) != codes.FailedPrecondition {
		t.Errorf("the resumed metaserver answered %v, want that it is not active", err)
	}
	l := must(dial(t, b.address).Admin().ListTargets(ctx, &metav1.ListTargetsRequest{}))(t)
	if len(l.GetTargets()) != 1 {
		t.Errorf("targets after all: %v", l.GetTargets())
	}
}

// longLease is the lease of the tests below: nobody waits for its end.
const longLease = 30 * time.Second

// copyDir copies the files of a directory as cp does.
func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

// TestKilled kills a metaserver. The next one on its directory is active at once; one on a copy of the directory, on a new
// one or without one waits for the lease.
func TestKilled(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn = "iqn.2026-11.com.example:k"
		c := newCluster(t, testcluster.Config{Open: true}, func(m *metaserver.Config) { m.Lease = longLease })
		must(c.Admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		own := c.meta.Config.Dir
		copied := copyDir(t, own)
		c.meta.Kill()
		for what, dir := range map[string]string{"without a directory": "", "on a copy": copied, "on a new directory": t.TempDir()} {
			c.meta.Config.Dir = dir
			c.meta.Start()
			time.Sleep(time.Second)
			if c.meta.Active() {
				t.Errorf("a metaserver %s is active before the killed one's lease is over", what)
			}
			c.meta.Stop()
		}
		c.meta.Config.Dir = own
		began := time.Now()
		c.start()
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
		must(c.Admin.ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn}))(t)
	})
}

// TestPowerCut kills a metaserver, and starts it again while etcd is away, as after a power cut. It is active soon after etcd is back.
func TestPowerCut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true}, func(m *metaserver.Config) { m.Lease = longLease })
		c.meta.Kill()
		c.Etcd.Stop()
		c.meta.Start()
		time.Sleep(3 * time.Second) // longer than the first try to give the killed one's lease back
		c.Etcd.Start()
		began := time.Now()
		c.Active()
		if took := time.Since(began); took > longLease/3 {
			t.Errorf("it took %v", took)
		}
	})
}

// TestActiveHangs isolates the active metaserver. A gateway follows the next one soon after that is active, long before it
// gives up its connection to the first.
func TestActiveHangs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Metaservers: 2, Gateways: 1, Open: true})
		next := c.Metaservers[1]
		c.meta.Isolate()
		eventually(t, "the second is active", next.Active)
		began := time.Now()
		q := &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:hangs"}
		if pending := must(onlyTo(t, next.Address).CreateTarget(t.Context(), q))(t).GetPendingGateways(); len(pending) > 0 {
			t.Errorf("%q has not followed within %v", pending, time.Since(began))
		}
	})
}

// TestForeignDirectory starts metaservers on copies of the directory of one that lives: it stays active. One on the
// directory itself is refused.
func TestForeignDirectory(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Dir = t.TempDir()
		a := start(t, cfg, metaserver.Options{})
		eventually(t, "the first is active", a.Active)
		was := candidateKey(t)
		dir := cfg.Dir
		for _, cluster := range []string{"main", "other"} {
			cfg := testConfig()
			cfg.Cluster = cluster
			cfg.Dir = copyDir(t, dir)
			b := start(t, cfg, metaserver.Options{})
			eventually(t, "the second is ready", func() bool { return b.Ready() == nil })
			if b.Active() != (cluster != "main") {
				t.Errorf("on a copy, in cluster %s: active %v", cluster, b.Active())
			}
			b.stop(t)
		}
		cfg2 := testConfig()
		cfg2.Dir = wrongNote(t)
		b := start(t, cfg2, metaserver.Options{})
		eventually(t, "the one with a wrong note is ready", func() bool { return b.Ready() == nil })
		b.stop(t)
		time.Sleep(cfg.Lease) // a lease that was taken away would be noticed by now
		if now := candidateKey(t); !a.Active() || now.CreateRevision != was.CreateRevision {
			t.Errorf("the first is not what it was: %v, then %v", was, now)
		}
		cfg.Listen = "127.0.0.1:0"
		s, err := metaserver.New(cfg, metaserver.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "is in use by another metaserver") {
			t.Errorf("a second one on the directory: %v", err)
		}
	})
}

// candidateKey returns the key of the only candidate.
func candidateKey(t *testing.T) *mvccpb.KeyValue {
	t.Helper()
	r := must(etcdClient(t).Get(t.Context(), prefix+"election/", clientv3.WithPrefix()))(t)
	if len(r.Kvs) != 1 {
		t.Fatalf("%d candidates", len(r.Kvs))
	}
	return r.Kvs[0]
}

// wrongNote makes a directory with a note that names the lease of the active metaserver, but another instance.
func wrongNote(t *testing.T) string {
	t.Helper()
	r := must(etcdClient(t).Get(t.Context(), prefix+"election/", clientv3.WithPrefix()))(t)
	dir := t.TempDir()
	f, err := election.OpenTermFile(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	note := election.TermNote{Etcd: r.Header.GetClusterId(), Prefix: prefix + "election", Lease: r.Kvs[0].Lease, Instance: election.Instance{1}}
	if err := f.Store(note); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestSlowStartOfTerm: the time that a term takes to load the metadata does not count against daemons, which cannot
// send heartbeats meanwhile.
func TestSlowStartOfTerm(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		awaitReplicas(t, c.Admin, 1)
		c.meta.Stop()
		c.Chunkservers[0].Isolate() // so that the call below arrives before the first heartbeat
		pending := must(metastore.Encode(metabackup.PendingRecovery{Cause: "a restore"}))(t)
		must(etcdClient(t).Put(t.Context(), prefix+"history/unsettled", string(pending)))(t)
		c.Etcd.SetWriteDelay(2 * time.Second)
		c.start()
		c.Etcd.SetWriteDelay(0)
		if tells(t, c.Admin, "is down") {
			t.Errorf("at the start of the term: %q", c.status().GetProblems())
		}
		_, err := onlyTo(t, c.meta.Address).DeletePool(t.Context(), &metav1.DeletePoolRequest{Name: "default", Force: true})
		wantCode(t, err, codes.FailedPrecondition, "has just become active")
		c.AwaitAlarm("chunkserver-down", 10*time.Second)
	})
}
