package metaserver

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
)

// proxy stands between one metaserver and etcd.
type proxy struct {
	l    net.Listener
	etcd string
	wg   sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]bool
	cut   bool
}

func newProxy(t *testing.T, etcd string) *proxy {
	t.Helper()
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{l: l, etcd: etcd, conns: map[net.Conn]bool{}}
	p.wg.Go(p.accept)
	t.Cleanup(func() {
		l.Close()
		p.set(true)
		p.wg.Wait()
	})
	return p
}

func (p *proxy) accept() {
	for {
		c, err := p.l.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() { p.serve(c) })
	}
}

func (p *proxy) serve(c net.Conn) {
	defer c.Close()
	e, err := network.Dial(context.Background(), &net.Dialer{}, p.etcd)
	if err != nil {
		return
	}
	defer e.Close()
	p.mu.Lock()
	if p.cut {
		p.mu.Unlock()
		return
	}
	p.conns[c], p.conns[e] = true, true
	p.mu.Unlock()
	var wg sync.WaitGroup
	for _, d := range [][2]net.Conn{{c, e}, {e, c}} {
		wg.Go(func() {
			_, _ = io.Copy(d[0], d[1])
			d[0].Close()
			d[1].Close()
		})
	}
	wg.Wait()
	p.mu.Lock()
	delete(p.conns, c)
	delete(p.conns, e)
	p.mu.Unlock()
}

// set cuts the way to etcd, or opens it again.
func (p *proxy) set(cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = cut
	for c := range p.conns {
		if cut {
			c.Close()
		}
	}
}

// TestFailover cuts the active metaserver off from etcd: it must have stopped being active before the other one begins,
// come back as a standby, and take over when the other one ends.
func TestFailover(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		p := newProxy(t, etcdAddress)
		cfg := testConfig("failover")
		cfg.Etcd = []string{p.l.Addr().String()}
		a := start(t, cfg, Options{})
		eventually(t, "the first is active", a.Active)
		b := start(t, testConfig("failover"), Options{})
		eventually(t, "the second knows the first", func() bool { return b.Ready() == nil })
		client := dial(t, b.address)
		must(client.Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:one"}))(t)
		if got := client.Addresses(); len(got) != 2 || got[1] != a.address {
			t.Errorf("the client knows %v, want it to have been told %s", got, a.address)
		}
		p.set(true)
		begin, both := time.Now(), false
		eventually(t, "the second is active", func() bool {
			first := a.Active()
			second := b.Active()
			both = both || first && second
			return second
		})
		if both {
			t.Error("both were active at once")
		}
		if took := time.Since(begin); took > cfg.Lease+2*time.Second {
			t.Errorf("the failover took %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		l := must(client.Admin().ListTargets(ctx, &metav1.ListTargetsRequest{}))(t)
		if len(l.GetTargets()) != 1 {
			t.Errorf("after the failover: %v", l)
		}
		p.set(false)
		eventually(t, "the first stands by", func() bool { return a.Ready() == nil && !a.Active() })
		b.stop2(t)
		eventually(t, "the first is active again", a.Active)
		must(client.Admin().ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: "iqn.2026-11.com.example:one"}))(t)
	})
}

// TestEtcdOutage takes etcd away for longer than the lease; the only metaserver waits and goes on.
func TestEtcdOutage(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		p := newProxy(t, etcdAddress)
		cfg := testConfig("outage")
		cfg.Etcd = []string{p.l.Addr().String()}
		a := start(t, cfg, Options{})
		eventually(t, "it is active", a.Active)
		p.set(true)
		eventually(t, "it is not active", func() bool { return !a.Active() })
		if a.Ready() == nil {
			eventually(t, "it is not ready", func() bool { return a.Ready() != nil })
		}
		_, err := dial(t, a.address).Admin().ListVolumes(short(t), &metav1.ListVolumesRequest{})
		wantCode(t, err, codes.DeadlineExceeded, "is etcd reachable?")
		time.Sleep(time.Second)
		p.set(false)
		eventually(t, "it is active again", a.Active)
	})
}

// TestQuestionBeforeAChange: a term outlives etcd for a while. Its metaserver then encourages no gateway to send a change.
func TestQuestionBeforeAChange(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		p := newProxy(t, etcdAddress)
		cfg := testConfig("before-change")
		cfg.Etcd, cfg.Lease = []string{p.l.Addr().String()}, time.Minute
		a := start(t, cfg, Options{})
		eventually(t, "it is active", a.Active)
		node := dial(t, a.address).Node()
		asks := func(ctx context.Context, before bool, want codes.Code) {
			t.Helper()
			if _, err := node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: 9, BeforeChange: before}); status.Code(err) != want {
				t.Errorf("before a change: %v: %v", before, err)
			}
		}
		asks(t.Context(), true, codes.NotFound)
		p.set(true)
		asks(t.Context(), false, codes.NotFound)
		asks(short(t), true, codes.DeadlineExceeded)
		p.set(false)
		asks(t.Context(), true, codes.NotFound)
	})
}

// TestOwnLeaseAfterAnOutage takes etcd away and ends the term, so that the metaserver can not give its lease back. It does so when
// etcd answers, and does not wait for the lease's end.
func TestOwnLeaseAfterAnOutage(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		p := newProxy(t, etcdAddress)
		cfg := testConfig("own-lease")
		cfg.Etcd, cfg.Lease = []string{p.l.Addr().String()}, longLease
		a := start(t, cfg, Options{})
		eventually(t, "it is active", a.Active)
		was := candidateKey(t, "/ashlar/own-lease/election")
		p.set(true)
		a.term().End()
		eventually(t, "it is not active", func() bool { return !a.Active() })
		time.Sleep(3 * time.Second) // the attempts to give the lease back at once fail
		if now := candidateKey(t, "/ashlar/own-lease/election"); now.Lease != was.Lease {
			t.Fatalf("the lease was given back without etcd: %v, then %v", was, now)
		}
		p.set(false)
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

// childEnv tells the test's program that it is to be a metaserver: "ETCD CLUSTER DIR LEASE".
const childEnv = "METASERVER_TEST_CHILD"

// noDir is DIR where there is none.
const noDir = "-"

// child runs a metaserver in a process of its own; it prints its address.
func child(env string) int {
	var etcd, cluster, dir, lease string
	if _, err := fmt.Sscan(env, &etcd, &cluster, &dir, &lease); err != nil {
		return 1
	}
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		return 1
	}
	cfg := testConfig(cluster)
	cfg.Etcd = []string{etcd}
	if cfg.Listen = l.Addr().String(); dir != noDir {
		cfg.Dir = dir
	}
	if cfg.Lease, err = time.ParseDuration(lease); err != nil {
		return 1
	}
	s, err := New(cfg, Options{Listener: l})
	if err != nil {
		return 1
	}
	fmt.Println(l.Addr())
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	_ = s.Run(ctx)
	return 0
}

// process runs a metaserver as a process of its own and returns its address; args are CLUSTER DIR LEASE as in childEnv.
func process(t *testing.T, etcd string, args ...string) (*exec.Cmd, string) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+etcd+" "+strings.Join(args, " "))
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
	t.Parallel()
	cfg := testConfig("stopped")
	cfg.Etcd = []string{realEtcd(t)}
	cfg.Lease = time.Minute
	cmd, address := process(t, cfg.Etcd[0], "stopped", noDir, shortLease.String())
	old := dial(t, address)
	must(old.Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:before"}))(t)
	b := start(t, cfg, Options{})
	eventually(t, "the second stands by", func() bool { return b.Ready() == nil })
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the second is active", b.Active)
	// One attempt that only the stopped process gets: it is answered when the process resumes.
	answer := make(chan error, 1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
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
	l := must(dial(t, b.address).Admin().ListTargets(t.Context(), &metav1.ListTargetsRequest{}))(t)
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
	t.Parallel()
	dir := t.TempDir()
	etcd := realEtcd(t)
	cmd, address := process(t, etcd, "killed", dir, longLease.String())
	must(dial(t, address).Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:k"}))(t)
	copied := copyDir(t, dir)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	cfg := testConfig("killed")
	cfg.Lease = longLease
	cfg.Etcd = []string{etcd}
	for what, dir := range map[string]string{"without a directory": "", "on a copy": copied, "on a new directory": t.TempDir()} {
		cfg.Dir = dir
		d := start(t, cfg, Options{})
		time.Sleep(time.Second)
		if d.Active() {
			t.Errorf("a metaserver %s is active before the killed one's lease is over", what)
		}
		d.stop2(t)
	}
	cfg.Dir = dir
	begin := time.Now()
	d := start(t, cfg, Options{})
	eventually(t, "the next one on the directory is active", d.Active)
	if took := time.Since(begin); took > longLease/3 {
		t.Errorf("it took %v", took)
	}
	must(dial(t, d.address).Admin().ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: "iqn.2026-11.com.example:k"}))(t)
}

// TestPowerCut kills a metaserver, and starts it again while etcd is away, as after a power cut. It is active soon after etcd is back.
func TestPowerCut(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	etcd := realEtcd(t)
	cmd, address := process(t, etcd, "power", dir, longLease.String())
	must(dial(t, address).Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t) // waits until it holds a lease
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	p := newProxy(t, etcd)
	p.set(true)
	cfg := testConfig("power")
	cfg.Lease, cfg.Dir, cfg.Etcd = longLease, dir, []string{p.l.Addr().String()}
	d := start(t, cfg, Options{})
	time.Sleep(3 * time.Second) // longer than the first try to give the killed one's lease back
	p.set(false)
	begin := time.Now()
	eventually(t, "the next one on the directory is active", d.Active)
	if took := time.Since(begin); took > longLease/3 {
		t.Errorf("it took %v", took)
	}
}

// TestForeignDirectory starts metaservers on copies of the directory of one that lives: it stays active. One on the
// directory itself is refused.
func TestForeignDirectory(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig("foreign")
		cfg.Dir = t.TempDir()
		a := start(t, cfg, Options{})
		eventually(t, "the first is active", a.Active)
		was := candidateKey(t, "/ashlar/foreign/election")
		dir := cfg.Dir
		for _, cluster := range []string{"foreign", "foreign-other"} {
			cfg := testConfig(cluster)
			cfg.Dir = copyDir(t, dir)
			b := start(t, cfg, Options{})
			eventually(t, "the second is ready", func() bool { return b.Ready() == nil })
			if b.Active() != (cluster != "foreign") {
				t.Errorf("on a copy, in cluster %s: active %v", cluster, b.Active())
			}
			b.stop2(t)
		}
		cfg2 := testConfig("foreign")
		cfg2.Dir = wrongNote(t, "/ashlar/foreign/election")
		b := start(t, cfg2, Options{})
		eventually(t, "the one with a wrong note is ready", func() bool { return b.Ready() == nil })
		b.stop2(t)
		time.Sleep(cfg.Lease) // a lease that was taken away would be noticed by now
		if now := candidateKey(t, "/ashlar/foreign/election"); !a.Active() || now.CreateRevision != was.CreateRevision {
			t.Errorf("the first is not what it was: %v, then %v", was, now)
		}
		cfg.Listen = "127.0.0.1:0"
		s, err := New(cfg, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "is in use by another metaserver") {
			t.Errorf("a second one on the directory: %v", err)
		}
	})
}

// candidateKey returns the key of the only candidate.
func candidateKey(t *testing.T, prefix string) *mvccpb.KeyValue {
	t.Helper()
	r := must(etcdClient(t).Get(t.Context(), prefix+"/", clientv3.WithPrefix()))(t)
	if len(r.Kvs) != 1 {
		t.Fatalf("%d candidates", len(r.Kvs))
	}
	return r.Kvs[0]
}

// wrongNote makes a directory with a note that names the lease of the active metaserver, but another instance.
func wrongNote(t *testing.T, prefix string) string {
	t.Helper()
	r := must(etcdClient(t).Get(t.Context(), prefix+"/", clientv3.WithPrefix()))(t)
	dir := t.TempDir()
	f, err := election.OpenTermFile(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	note := election.TermNote{Etcd: r.Header.GetClusterId(), Prefix: prefix, Lease: r.Kvs[0].Lease, Instance: election.Instance{1}}
	if err := f.Store(note); err != nil {
		t.Fatal(err)
	}
	return dir
}

// realEtcd starts an etcd for a test in real time, and returns its address.
func realEtcd(t *testing.T) string {
	t.Helper()
	return startMembers(t).endpoints[0]
}
