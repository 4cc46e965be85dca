package etcdmember

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdcontacts"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// stepEvery is how often the daemon compares etcd, its certificate and its directory with its state.
	stepEvery = 200 * time.Millisecond
	// joinPause is the time between two attempts to join.
	joinPause = time.Second
	// stoppedMax is how long the daemon waits to be retired after etcd has stopped, which it does when it is removed.
	stoppedMax = 10 * time.Second
	// updateMax bounds the change of a single member's peer URL.
	updateMax = 30 * time.Second
	// hurrySteps is the number of steps after which hurryJoin restarts etcd.
	hurrySteps = 4
	// learnersMax is the number of learners that etcd accepts.
	learnersMax = 3
	// logFileBytes is the space that etcd allocates for a file of its log.
	logFileBytes = 64_000_000
)

// Daemon runs a member when the active metaserver assigns one, and idles otherwise. It changes the working directory
// of the process, because etcd's peer URLs can name only sockets in that directory.
type Daemon struct {
	o     Options
	dir   directory
	proxy *proxy
	peers *peers
	fatal fatalHook
	// actions are run by the goroutine of Run.
	actions chan func()
	// syncMs is the latest result of measureSyncs.
	syncMs atomic.Uint32
	// reunited has a value if a member was met that had been out of contact.
	reunited chan struct{}

	// Owned by Run.
	saved *metav1.EtcdState // the content of the state file
	// notBefore is the earliest time of the next attempt to join, and stopped the time at which etcd stopped by itself.
	notBefore, stopped time.Time
	// unready counts the steps in which a joining learner had data but was not ready.
	unready int
	// tick is the interval of raft's clock in the running etcd.
	tick time.Duration
	// crashReport is the file for a crash of the running etcd, or nil.
	crashReport *os.File
	// failed is an error of an action that ends Run.
	failed error

	mu struct { // only Run writes
		sync.Mutex
		// state is never modified, only replaced.
		state *metav1.EtcdState
		etcd  *embed.Etcd
		// contacts belong to the directory that state describes.
		contacts *etcdcontacts.Ledger
		// serving is done when the clients have to be disconnected. It is nil until etcd serves.
		serving context.Context //nolint:containedctx // the lifetime of one start of etcd
		unserve context.CancelFunc
	}
}

// New returns a Daemon that does nothing until Run is called. o.Dir must be an absolute path.
func New(o Options) *Daemon {
	return &Daemon{
		o: o, dir: directory{o.Dir, o.Log},
		fatal: make(fatalHook, 1), actions: make(chan func()), reunited: make(chan struct{}, 1),
	}
}

// Ready returns nil if the daemon serves clients, or has no member to run.
func (d *Daemon) Ready() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch phase := d.mu.state.GetPhase(); {
	case d.mu.serving != nil, phase == etcdwire.Idle && !exists(d.dir.join(foundFile)):
		return nil
	case phase == etcdwire.Joining:
		return errors.New("etcd is joining the other members")
	case phase == etcdwire.Stale && d.mu.contacts.Restored():
		return errors.New("etcd has a member that was restored to an earlier state, which the active metaserver replaces")
	case phase == etcdwire.Stale:
		return errors.New("etcd has a member from before this machine joined again, which the active metaserver replaces")
	case len(d.mu.state.GetMembers()) > 1:
		return errors.New("etcd is waiting for a quorum of its members")
	}
	return errors.New("etcd is starting")
}

// Run serves until ctx is done. After a fatal error, parts of etcd keep running until the process exits.
func (d *Daemon) Run(ctx context.Context) (err error) {
	if err := etcdwire.BypassHTTPProxy(); err != nil {
		return err
	}
	if d.proxy, err = listen(&d.o); err != nil {
		return err
	}
	defer d.proxy.close()
	if d.saved, err = d.dir.load(); err != nil {
		return err
	}
	contacts, err := d.dir.loadContacts()
	if err != nil {
		return err
	}
	if err := d.proxy.dir.Chdir(); err != nil {
		return err
	}
	d.peers = newPeers(d.proxy, d.state, d.admit)
	d.setMember(d.saved, contacts)
	stopControl, err := d.proxy.serveSocket(controlSocket, d.serveControl)
	if err != nil {
		return err
	}
	defer stopControl()
	defer d.peers.close()
	defer d.proxy.serve(d.serveCaller, d.serveRemoved)()
	var others []*metav1.EtcdState
	if len(d.saved.GetMembers()) > 1 {
		others = d.peers.greet(ctx, nil, searchMax) // a restored member, or one of a replaced cluster, must not even start
	}
	if err := d.retireIfDamaged(others); err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { d.peers.run(ctx) })
	wg.Go(func() { d.countContacts(ctx) })
	wg.Go(func() { d.measureSyncs(ctx) })
	wg.Go(func() { d.restartIfIsolated(ctx) })
	if err = d.loop(ctx); errors.Is(err, ErrFatal) {
		return d.ifDamaged(err)
	}
	return errors.Join(err, d.stopEtcd()) // first, because a leader needs its peers to hand over
}

// ifDamaged counts an error of etcd as a crash and says what follows, unless the disk is full: etcd then also fails to
// open or repair an intact log. Its errors have their cause only as text.
func (d *Daemon) ifDamaged(err error) error {
	if d.diskFull() || strings.Contains(err.Error(), syscall.ENOSPC.Error()) || strings.Contains(err.Error(), syscall.EDQUOT.Error()) {
		return fmt.Errorf("%w. The file system of %s is full: delete other files from it, or enlarge it. Keep that directory", err, d.o.Dir)
	}
	d.recordCrash(err)
	return fmt.Errorf("%w. %s may be damaged. If this repeats while the other members have a quorum, this machine gets a new member", err, d.o.Dir)
}

func (d *Daemon) diskFull() bool {
	var fs syscall.Statfs_t
	return syscall.Statfs(d.o.Dir, &fs) == nil && fs.Bavail*uint64(fs.Bsize) < logFileBytes
}

func (d *Daemon) loop(ctx context.Context) error {
	tick := time.NewTicker(stepEvery)
	defer tick.Stop()
	for d.failed == nil {
		if err := d.step(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case err := <-d.fatal:
			return err
		case action := <-d.actions:
			action()
		case <-tick.C:
		}
	}
	return d.failed
}

// step does whatever the state calls for.
func (d *Daemon) step(ctx context.Context) error {
	if !exists(d.dir.join(memberDir)) {
		return fmt.Errorf("%s has been removed", d.dir.join(memberDir))
	}
	if err := d.found(); err != nil {
		return err
	}
	if err := d.checkMachine(); err != nil {
		return err
	}
	if err := d.stopIfRestored(); err != nil {
		return err
	}
	s := d.mu.state
	if by := d.peers.replacedBy(s); by != "" {
		return d.retire("another etcd cluster has replaced its own, and has a member on " + by)
	}
	if err := d.peers.update(s.GetMembers()); err != nil {
		return err
	}
	switch {
	case s.GetPhase() == etcdwire.Idle, s.GetPhase() == etcdwire.Stale:
		return nil
	case d.mu.etcd == nil:
		return d.startEtcd()
	}
	d.adjustTick(d.mu.etcd.Server)
	return d.followEtcd(ctx)
}

// found creates the first cluster if the directory permits that. The permission is gone before any client is served.
func (d *Daemon) found() error {
	if d.mu.state.GetPhase() == etcdwire.Idle && exists(d.dir.join(foundFile)) {
		s, err := d.dir.newCluster(0, false, d.fatal)
		if err != nil {
			return err
		}
		d.setMember(s, nil)
	}
	return d.dir.dropFound()
}

// checkMachine ties the member to the machine in the certificate. With another certificate, the directory may be a copy
// or from another cluster, so only a member that is the only voter continues.
func (d *Daemon) checkMachine() error {
	m := d.o.Identity.Machine()
	s := proto.CloneOf(d.mu.state)
	if m.ID == "" || m.ID == s.GetSelf().GetMachineId() || s.GetPhase() == etcdwire.Stale {
		return nil
	}
	if etcdwire.TakesPart(s) && movedTo(s, m) {
		if voters := etcdwire.Voters(s.GetMembers()); len(voters) != 1 || voters[0].GetName() != s.GetSelf().GetName() {
			s.Phase = etcdwire.Stale // never saved
			d.setState(s)
			return d.stopEtcd()
		}
		s.Generation = min(s.GetGeneration(), 0) // it must not replace the etcd of the cluster that this machine has joined
	}
	s.Self.MachineId, s.Self.Machine = m.ID, m.Name
	d.setState(s)
	d.trySave()
	return nil
}

// movedTo reports whether a directory was last used by a machine other than m.
func movedTo(s *metav1.EtcdState, m trust.Machine) bool {
	return m.ID != "" && s.GetSelf().GetMachineId() != "" && m.ID != s.GetSelf().GetMachineId()
}

func (d *Daemon) startEtcd() error {
	s := d.mu.state
	if time.Now().Before(d.notBefore) {
		return nil
	}
	name := s.GetSelf().GetName()
	cfg := embedConfig(&d.o, d.proxy, url.URL{Scheme: "unix", Host: etcdwire.Socket(name)}, d.fatal)
	cfg.ListenPeerUrls = []url.URL{{Scheme: "unix", Host: d.proxy.path(peerSocket)}}
	cfg.Name, cfg.MaxLearners = name, learnersMax
	// The active metaserver checks the quorum. etcd's own check counts a member as down after one failed message, for
	// example to its old address, until its streams reconnect. That may be never.
	cfg.StrictReconfigCheck = false
	var initial []string
	for _, m := range s.GetMembers() {
		initial = append(initial, m.GetName()+"="+etcdwire.PeerURL(m.GetName()))
	}
	cfg.ClusterState = embed.ClusterStateFlagExisting
	cfg.InitialCluster = strings.Join(initial, ",")
	if s.GetPhase() == etcdwire.Member && !HasData(d.o.Dir) { // etcd would join with the old id
		return fmt.Errorf("the raft log in %s has been removed", d.dir.join(memberDir))
	}
	d.watchCrashes()
	e, err := startEtcd(cfg, d.fatal)
	switch {
	case errors.Is(err, ErrFatal):
		return err
	case err != nil && HasData(d.o.Dir):
		return d.ifDamaged(err)
	case err != nil:
		d.o.Log.Warn("cannot join the other members yet", zap.Error(err))
		d.notBefore = time.Now().Add(joinPause)
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.etcd = e
	d.stopped = time.Time{}
	d.tick = normalTick
	return nil
}

// stopEtcd disconnects the clients and stops etcd, if it runs.
func (d *Daemon) stopEtcd() error {
	e := d.mu.etcd
	if e == nil {
		return nil
	}
	d.unserve()
	err := d.fatal.run(func() error {
		e.Server.Stop() // Close would wait for a server that has no quorum
		e.Close()
		return nil
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.etcd = nil
	return err
}

func (d *Daemon) unserve() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.serving != nil {
		d.mu.unserve()
		d.mu.serving = nil
	}
}

// followEtcd updates the state from the running etcd, and admits clients once etcd is ready.
func (d *Daemon) followEtcd(ctx context.Context) error {
	server := d.mu.etcd.Server
	if server.IsIDRemoved(uint64(server.MemberID())) {
		return d.retire("it was removed from etcd")
	}
	if wait.Ready(server.StopNotify()) {
		d.unserve()
		if d.stopped.IsZero() {
			d.stopped = time.Now()
		}
		if time.Since(d.stopped) > stoppedMax {
			return errors.New("etcd stopped, probably because its member was removed: the active metaserver sets the member aside")
		}
		return nil
	}
	select {
	case err := <-d.mu.etcd.Err():
		return fmt.Errorf("a listener of etcd has failed: %w", err)
	default:
	}
	ready := wait.Ready(server.ReadyNotify())
	s := proto.CloneOf(d.mu.state)
	self := server.Cluster().Member(server.MemberID())
	if !ready && s.GetPhase() == etcdwire.Joining { // the membership may not be complete yet
		return d.hurryJoin(server.CommittedIndex() > 0)
	}
	if self == nil {
		return nil
	}
	if name := etcdwire.NameOf(self.PeerURLs); name == "" {
		return d.convert(ctx, self, ready)
	} else if name != s.GetSelf().GetName() { // the state file was lost
		s.Self.Name = name
		d.setState(s)
		return d.stopEtcd()
	}
	s.Phase = etcdwire.Member
	s.ClusterId = uint64(server.Cluster().ID())
	s.Members = nil
	s.Generation = d.peers.generationOf(s)
	s.Self.Id = uint64(self.ID)
	s.Self.Learner = self.IsLearner
	s.Self.Address = d.o.Advertise
	for _, m := range server.Cluster().Members() {
		p := proto.CloneOf(s.GetSelf())
		if m.ID != self.ID {
			p = d.peers.describe(etcdwire.NameOf(m.PeerURLs))
		}
		p.Id = uint64(m.ID)
		p.Learner = m.IsLearner
		s.Members = append(s.Members, p)
	}
	if d.mu.state.GetPhase() == etcdwire.Joining { // it may be promoted as soon as it reports the new phase
		if err := d.save(s); err != nil {
			return err
		}
	}
	d.setState(s)
	d.trySave()
	d.mu.Lock()
	defer d.mu.Unlock()
	if ready && d.mu.serving == nil {
		d.mu.serving, d.mu.unserve = context.WithCancel(context.WithoutCancel(ctx))
	}
	return nil
}

// hurryJoin restarts a learner once if it has the data but is not ready. etcd resets its connections when it installs a
// raft snapshot, which can drop the proposal that makes it ready, and it would retry only after 7 s.
func (d *Daemon) hurryJoin(hasData bool) error {
	if !hasData {
		d.unready = 0
		return nil
	}
	d.unready++
	if d.unready != hurrySteps {
		return nil
	}
	return d.stopEtcd()
}

// convert gives a single member the peer URL of a managed one.
func (d *Daemon) convert(ctx context.Context, self *membership.Member, ready bool) error {
	server := d.mu.etcd.Server
	if n := len(server.Cluster().Members()); n > 1 {
		return fmt.Errorf("%s belongs to an etcd with %d members that ashlar did not create: use it as an external etcd", d.o.Dir, n)
	}
	if !ready {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, updateMax)
	defer cancel()
	self.PeerURLs = []string{etcdwire.PeerURL(d.mu.state.GetSelf().GetName())}
	if _, err := server.UpdateMember(ctx, *self); err != nil {
		d.o.Log.Warn("cannot change the member's peer URL yet", zap.Error(err))
	}
	return nil
}

// retire stops the member and sets it aside. The daemon is idle afterwards.
func (d *Daemon) retire(why string) error {
	if err := d.stopEtcd(); err != nil {
		return err
	}
	s, err := d.dir.reset(why)
	if err == nil {
		d.saved = s
		d.setMember(s, nil)
	}
	return err
}

// setMember switches to another directory, with its stored contacts. They are nil for a new one.
func (d *Daemon) setMember(s *metav1.EtcdState, contacts *metav1.EtcdContacts) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.state = s
	d.mu.contacts = etcdcontacts.NewLedger(contacts)
}

func (d *Daemon) setState(s *metav1.EtcdState) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.state = s
}

func (d *Daemon) save(s *metav1.EtcdState) error {
	if proto.Equal(s, d.saved) {
		return nil
	}
	err := d.dir.save(memberDir, s)
	if err == nil {
		d.saved = s
	}
	return err
}

// trySave saves a state that etcd can run without, for example on a full disk. The next step retries.
func (d *Daemon) trySave() {
	if err := d.save(d.mu.state); err != nil {
		d.o.Log.Debug("cannot save the member's state", zap.Error(err))
	}
}

// state returns the state for others. The caller owns it.
func (d *Daemon) state() *metav1.EtcdState {
	d.mu.Lock()
	s := d.mu.contacts.Report(d.mu.state)
	e := d.mu.etcd
	d.mu.Unlock()
	s.Self.Address = d.o.Advertise
	if etcdwire.TakesPart(s) && movedTo(s, d.o.Identity.Machine()) { // checkMachine has not seen it yet
		s.Phase = etcdwire.Stale
	}
	if e == nil || wait.Ready(e.Server.StopNotify()) {
		return s
	}
	s.AppliedIndex = e.Server.AppliedIndex()
	s.SyncMs = d.syncMs.Load()
	for _, m := range s.GetMembers() { // a learner never forgets its last leader
		if m.GetId() == e.Server.Lead() && (m.GetId() == s.GetSelf().GetId() || d.peers.inContact(m.GetName())) {
			s.Leader = m.GetId()
		}
	}
	return s
}
