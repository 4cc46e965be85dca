package etcdmember

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// nodeEnv makes the test binary run a daemon, which needs its own working directory.
const nodeEnv = "ETCDMEMBER_TEST_NODE"

const guard = 90 * time.Second

func TestMain(m *testing.M) {
	var n node
	if json.Unmarshal([]byte(os.Getenv(nodeEnv)), &n) != nil {
		os.Exit(m.Run())
	}
	log, _ := zap.NewDevelopment(zap.AddStacktrace(zap.PanicLevel))
	id, err := trust.Open(n.IdentityDir, trust.Metaserver, log)
	if err == nil {
		go id.Follow(context.Background(), nil, "") //nolint:errcheck // it ends with the process
		err = New(Options{Dir: n.Dir, Listen: n.Address, Advertise: n.Address, Identity: id, Log: log}).Run(context.Background())
	}
	log.Fatal("stopped", zap.Error(err))
}

// site is a set of daemons. The test takes the part of the active metaserver.
type site struct {
	*testing.T
	ca *trusttest.Cluster
	id *trust.Identity
}

type node struct {
	Dir, IdentityDir, Address string

	s   *site
	cmd *exec.Cmd
}

func newSite(t *testing.T) *site {
	ca := trusttest.Closed(t)
	return &site{t, ca, ca.Machine(t, trust.Metaserver)}
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) await(what string, f func(context.Context) error) {
	s.Helper()
	testenv.Poll{Limit: guard, Every: 50 * time.Millisecond}.Succeeds(s, what, func() error {
		ctx, cancel := context.WithTimeout(s.Context(), 3*time.Second)
		defer cancel()
		return f(ctx)
	})
}

func (s *site) node() *node {
	n := &node{s: s, Dir: filepath.Join(s.TempDir(), "etcd"), IdentityDir: s.ca.Dir(s.T, time.Now(), trust.Metaserver), Address: freeport.Address(s.T)}
	s.Cleanup(func() {
		n.kill()
		if s.Failed() {
			text, _ := os.ReadFile(n.Dir + ".log")
			s.Logf("%s:\n%s", n.Address, text[max(0, len(text)-6000):])
		}
	})
	return n
}

func (n *node) start() *node {
	log, err := os.OpenFile(n.Dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	n.s.check(err)
	defer log.Close()
	config, _ := json.Marshal(n)
	n.cmd = exec.Command("/proc/self/exe")
	n.cmd.Env = append(os.Environ(), nodeEnv+"="+string(config))
	n.cmd.Env = append(n.cmd.Env, "HTTP_PROXY=http://127.0.0.1:9", "NO_PROXY=", "no_proxy=") // the members must ignore it
	n.cmd.Stderr = log
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	n.s.check(n.cmd.Start())
	return n
}

func (n *node) kill() {
	if n.cmd != nil {
		_ = n.cmd.Process.Kill()
		_ = n.cmd.Wait()
		n.cmd = nil
	}
}

// in waits for a phase, and returns the state.
func (n *node) in(phase metav1.EtcdPhase) (s *metav1.EtcdState) {
	n.s.Helper()
	n.s.await(n.Address+" in "+phase.String(), func(ctx context.Context) (err error) {
		if s, err = etcdwire.Call(ctx, n.s.id, n.Address, &metav1.EtcdRequest{}); err == nil && s.GetPhase() != phase {
			err = fmt.Errorf("the state is %v", s)
		}
		return err
	})
	return s
}

// do calls f with an etcd client until it succeeds.
func (n *node) do(what string, f func(context.Context, *clientv3.Client) error) {
	n.s.Helper()
	n.s.await(what, func(ctx context.Context) error {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Address}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				return n.s.id.Dial(ctx, &net.Dialer{}, address, trust.Metaserver)
			}),
		}})
		if err != nil {
			return err
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return f(ctx, c)
	})
}

func (n *node) put(key string) {
	n.s.Helper()
	n.do("put "+key, func(ctx context.Context, c *clientv3.Client) error { _, err := c.Put(ctx, key, "x"); return err })
}

// holds waits until the member's own database has exactly the given keys.
func (n *node) holds(keys string) {
	n.s.Helper()
	n.do(n.Address+" holds "+keys, func(ctx context.Context, c *clientv3.Client) error {
		r, err := c.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithSerializable())
		if err != nil {
			return err
		}
		var got []string
		for _, kv := range r.Kvs {
			got = append(got, string(kv.Key))
		}
		if strings.Join(got, " ") != keys {
			return fmt.Errorf("it has %v", got)
		}
		return nil
	})
}

// add makes the idle daemon other a learner in n's cluster.
func (n *node) add(other *node) {
	n.s.Helper()
	name := other.in(etcdwire.Idle).GetSelf().GetName()
	n.do("add a learner", func(ctx context.Context, c *clientv3.Client) error {
		s := n.in(etcdwire.Member)
		if etcdwire.Find(s.GetMembers(), name) == nil {
			_, err := c.MemberAddAsLearner(ctx, []string{etcdwire.PeerURL(name)})
			return errors.Join(err, errors.New("not in the state yet"))
		}
		a := &metav1.EtcdAssignment{Name: name, ClusterId: s.GetClusterId(), Generation: s.GetGeneration(), Members: s.GetMembers()}
		_, err := etcdwire.Call(ctx, n.s.id, other.Address, &metav1.EtcdRequest{Join: a})
		return err
	})
	other.in(etcdwire.Member)
}

func (n *node) promote(other *node) {
	n.s.Helper()
	n.do("promote", func(ctx context.Context, c *clientv3.Client) error {
		if self := other.in(etcdwire.Member).GetSelf(); self.GetLearner() {
			_, err := c.MemberPromote(ctx, self.GetId())
			return errors.Join(err, errors.New("still a learner"))
		}
		return nil
	})
}

func (n *node) recover(r *metav1.EtcdRecovery, refusal string) {
	n.s.Helper()
	if _, err := Recover(n.s.Context(), n.Dir, r); (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
		n.s.Fatalf("the recovery returned %v, want %q", err, refusal)
	}
}

func (s *site) founder() *node {
	n := s.node()
	s.check(Found(n.Dir))
	return n.start()
}

func (s *site) three() (a, b, c *node) {
	a = s.founder()
	b = s.node().start()
	c = s.node().start()
	a.put("1")
	a.add(b)
	a.add(c)
	a.promote(b)
	a.promote(c)
	return a, b, c
}

func long(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several elections")
	}
}

// TestLearnerIsForced: a learner continues with the keys when the only voter is lost. The voter then returns as a new
// member, and gets the keys although no log has them.
func TestLearnerIsForced(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	b := s.node().start()
	b.in(etcdwire.Idle)
	b.recover(&metav1.EtcdRecovery{Apply: true}, "has no etcd member")
	a.put("1")
	a.add(b)
	a.put("2")
	b.holds("1 2")
	b.recover(&metav1.EtcdRecovery{Apply: true}, "needs no recovery")
	old := a.in(etcdwire.Member)
	a.kill()
	b.recover(&metav1.EtcdRecovery{Apply: true, Empty: true}, "without --empty")
	b.recover(&metav1.EtcdRecovery{}, "")
	if got := b.in(etcdwire.Member); got.GetClusterId() != old.GetClusterId() {
		t.Fatalf("a check has changed the cluster: %v", got)
	}
	b.recover(&metav1.EtcdRecovery{Apply: true}, "")
	b.put("3")
	if got := a.start().in(etcdwire.Idle); got.GetSelf().GetName() == old.GetSelf().GetName() {
		t.Errorf("the old member has kept its name: %v", got)
	}
	if kept, _ := filepath.Glob(filepath.Join(a.Dir, removedPrefix+"*", "snap", "db")); len(kept) != 1 {
		t.Errorf("set aside: %v", kept)
	}
	b.add(a)
	a.holds("1 2 3")
}

// TestOldMajorityReturns: two old members with a quorum of their own give up when they meet the new cluster.
func TestOldMajorityReturns(t *testing.T) {
	long(t)
	t.Parallel()
	a, b, c := newSite(t).three()
	a.put("2")
	b.kill()
	c.kill()
	a.recover(&metav1.EtcdRecovery{Apply: true}, "")
	a.put("new")
	a.kill()
	b.start()
	c.start().put("old")
	a.start()
	b.in(etcdwire.Idle)
	c.in(etcdwire.Idle)
	a.holds("1 2 new")
}

// TestMovedWithoutQuorum: after all members were killed, two of them find each other although one has moved.
func TestMovedWithoutQuorum(t *testing.T) {
	long(t)
	t.Parallel()
	a, b, c := newSite(t).three()
	c.put("2")
	a.kill()
	b.kill()
	c.kill()
	c.Address = freeport.Address(t)
	c.start()
	b.start().put("3")
	a.Address = freeport.Address(t) // it has only the old address of c, and c only the old one of a
	a.start().holds("1 2 3")
	b.kill()
	a.put("4")
}

// TestPromotionSurvivesKill: the controller follows a promotion with the deletion of a key that does not exist. Without
// that, the two new voters restart with the previous membership, and wait for the first one.
func TestPromotionSurvivesKill(t *testing.T) {
	long(t)
	t.Parallel()
	a, b, c := newSite(t).three()
	a.do("delete", func(ctx context.Context, c *clientv3.Client) error { _, err := c.Delete(ctx, "absent"); return err })
	a.kill()
	b.kill()
	c.kill()
	c.start()
	b.start().put("2")
	b.holds("1 2")
}

// TestLostLog: a member without its log never runs under its old name, and a second Found creates no cluster.
func TestLostLog(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	a.put("1")
	old := a.in(etcdwire.Member)
	a.kill()
	s.check(Found(a.Dir))
	s.check(os.RemoveAll(filepath.Join(a.Dir, memberDir, "wal")))
	if got := a.start().in(etcdwire.Idle); got.GetSelf().GetName() == old.GetSelf().GetName() {
		t.Fatalf("it has kept its name: %v", got)
	}
	a.recover(&metav1.EtcdRecovery{Apply: true, Empty: true}, "")
	a.put("2")
	a.holds("2")
}

// TestSingleMemberGrows converts the directory of a single member.
func TestSingleMemberGrows(t *testing.T) {
	long(t)
	s := newSite(t)
	a := s.node()
	b := s.node().start()
	o := Options{Dir: a.Dir, Listen: a.Address, Advertise: a.Address, Identity: s.id, Log: zap.NewNop()}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- RunSingle(ctx, o, "127.0.0.1:2380", func() {}) }()
	a.put("1")
	stop()
	s.check(<-done)
	a.start().put("2")
	a.add(b)
	b.holds("1 2")
	a.kill()
	if err := RunSingle(t.Context(), o, "127.0.0.1:2380", func() {}); err == nil || !strings.Contains(err.Error(), "managed: true") {
		t.Errorf("a single member on a managed directory: %v", err)
	}
}

// TestOtherCertificate: a member does not run on another machine, a removed machine gets no entries, and only
// metaservers may ask.
func TestOtherCertificate(t *testing.T) {
	long(t)
	t.Parallel()
	s := newSite(t)
	a, b, c := s.three()
	if got, err := etcdwire.Call(t.Context(), s.ca.Machine(t, trust.Gateway), a.Address, &metav1.EtcdRequest{}); err == nil {
		t.Errorf("a gateway got %v", got)
	}
	for _, n := range []*node{a, b} {
		n.revoke(c.in(etcdwire.Member).GetSelf().GetMachineId())
	}
	s.await("the removed machine loses the leader", func(context.Context) error {
		if got := c.in(etcdwire.Member); got.GetLeader() != 0 {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
	a.put("2")
	b.holds("1 2")
	c.holds("1")
	c.kill()
	c.IdentityDir = s.ca.Dir(t, time.Now(), trust.Metaserver)
	name := c.start().in(etcdwire.Stale).GetSelf().GetName()
	for _, retire := range []string{etcdwire.NewName(), name} {
		got, err := etcdwire.Call(t.Context(), s.id, c.Address, &metav1.EtcdRequest{Retire: retire})
		if err != nil || (got.GetPhase() == etcdwire.Idle) != (retire == name) {
			t.Errorf("after retiring %s of %s: %v, %v", retire, name, got, err)
		}
	}
}

// TestCrashInNewCluster: after a crash at any step, the directory has the whole old member or the whole new one.
func TestCrashInNewCluster(t *testing.T) {
	s := newSite(t)
	for _, step := range []string{"incomplete", "complete", "set aside"} {
		d := directory{t.TempDir(), zap.NewNop()}
		old, err := d.newCluster(1, false, make(fatalHook, 1))
		s.check(err)
		next, err := d.newCluster(2, true, make(fatalHook, 1))
		s.check(err)
		s.check(d.rename(memberDir, newDir))
		want := next
		if step != "set aside" {
			aside, _ := filepath.Glob(d.join(removedPrefix + "*"))
			s.check(os.Rename(aside[0], d.join(memberDir)))
			want = old
		}
		if step == "incomplete" {
			s.check(os.Remove(d.join(newDir, stateFile)))
		}
		if got, err := d.load(); err != nil || got.GetClusterId() != want.GetClusterId() || !HasData(d.path) || exists(d.join(newDir)) {
			t.Errorf("%s: got %v, %v, want %v", step, got, err, want)
		}
	}
}

// revoke makes n reject the certificate of a machine.
func (n *node) revoke(machine string) {
	n.s.ca.State.Revision = n.s.ca.State.GetRevision() + 1
	n.s.ca.State.Removed = append(n.s.ca.State.GetRemoved(), machine)
	id, err := trust.Open(n.IdentityDir, trust.Metaserver, nil)
	n.s.check(errors.Join(err, id.Learn(n.s.ca.State)))
}

// TestRemovedVoterReturns: after a recovery, the lost voter's machine is removed. It returns with a quorum of its own,
// and gives up although its certificate is revoked. It learns nothing else, and cannot replace the new cluster.
func TestRemovedVoterReturns(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	b := s.node().start()
	a.put("1")
	a.add(b)
	b.holds("1")
	s.await("the voter has stored the learner's address", func(context.Context) error {
		text, err := os.ReadFile(filepath.Join(a.Dir, memberDir, stateFile))
		if !strings.Contains(string(text), b.Address) {
			return fmt.Errorf("%s, %v", text, err)
		}
		return nil
	})
	old := a.in(etcdwire.Member)
	removed, err := trust.Open(a.IdentityDir, trust.Metaserver, nil)
	s.check(err)
	a.kill()
	b.recover(&metav1.EtcdRecovery{Apply: true}, "")
	b.revoke(old.GetSelf().GetMachineId())
	b.put("2")
	a.start().in(etcdwire.Idle)

	now := b.in(etcdwire.Member)
	got, err := etcdwire.Call(t.Context(), removed, b.Address, &metav1.EtcdRequest{From: old, Retire: now.GetSelf().GetName()})
	if err == nil || len(got.GetMembers()) > 0 || got.GetSelf().GetName() != "" {
		t.Errorf("a removed machine got %v, %v", got, err)
	}
	old.Generation = now.GetGeneration() + 1
	if got, _ := etcdwire.Call(t.Context(), removed, b.Address, &metav1.EtcdRequest{From: old}); got != nil {
		t.Errorf("a removed machine with a later recovery got %v", got)
	}
	b.recover(&metav1.EtcdRecovery{}, "needs no recovery")
	b.holds("1 2")
}

// TestUnreadableLog: a log that cannot be read at the moment is not a lost one.
func TestUnreadableLog(t *testing.T) {
	s := newSite(t)
	d := directory{t.TempDir(), zap.NewNop()}
	want, err := d.newCluster(0, false, make(fatalHook, 1))
	s.check(err)
	log := d.join(memberDir, "wal")
	s.check(errors.Join(os.Rename(log, d.join("wal")), os.Symlink("wal", log))) // a loop, which root cannot read either
	if got, err := d.load(); err == nil {
		t.Fatalf("got %v", got)
	}
	s.check(errors.Join(os.Remove(log), os.Rename(d.join("wal"), log)))
	if got, err := d.load(); err != nil || got.GetClusterId() != want.GetClusterId() {
		t.Errorf("afterwards: got %v, %v, want %v", got, err, want)
	}
}

// TestReplacedMemberIsKept: a member of a replaced cluster may have changes that no other one has. Members that this
// machine gets and loses afterwards displace only each other.
func TestReplacedMemberIsKept(t *testing.T) {
	s := newSite(t)
	d := directory{t.TempDir(), zap.NewNop()}
	setAside := func(cluster uint64) {
		s.check(os.MkdirAll(d.join(memberDir, "snap"), 0o700))
		s.check(os.WriteFile(d.join(memberDir, "snap", "db"), fmt.Append(nil, cluster), 0o600))
		s.check(d.save(memberDir, &metav1.EtcdState{Phase: etcdwire.Member, ClusterId: cluster}))
		s.check(d.setAside("a test"))
		time.Sleep(2 * time.Millisecond) // the resolution of the names
	}

	for _, cluster := range []uint64{1, 0, 0, 0, 0, 2, 2, 2, 2, 2} { // 0 is not known
		setAside(cluster)
	}

	databases, _ := filepath.Glob(d.join(removedPrefix+"*", "snap", "db"))
	var kept []byte
	for _, file := range databases {
		cluster, err := os.ReadFile(file)
		s.check(err)
		kept = append(kept, cluster...)
	}
	if string(kept) != "10000222" {
		t.Errorf("the members that are kept are of the clusters %s", kept)
	}
}
