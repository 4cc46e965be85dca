package etcdmember

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdcontacts"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// recoverySearchMax is the number of other daemons that are asked before a recovery.
const recoverySearchMax = 256

var errNotRunning = errors.New("the built-in etcd is not running on this machine: start the service ashlar, or read its log if it is running")

// Recover asks the daemon of a data directory to force its member into a new cluster, or to check whether it would.
// It returns the daemon's state afterwards. If r is nil, it only asks for the state.
func Recover(ctx context.Context, dir string, r *metav1.EtcdRecovery) (*metav1.EtcdState, error) {
	run, err := os.Open(filepath.Join(dir, runDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil, errNotRunning
	} else if err != nil {
		return nil, fmt.Errorf("%w: run this command as root", err)
	}
	defer run.Close() //nolint:errcheck // read only
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", socketPath(run, controlSocket))
	if err != nil {
		return nil, errNotRunning
	}
	defer c.Close() //nolint:errcheck // the reply has arrived
	return etcdwire.Exchange(ctx, c, &metav1.EtcdRequest{Recovery: r})
}

// serveControl serves the local socket, which only the daemon's user and root can reach.
func (d *Daemon) serveControl(ctx context.Context, c net.Conn) {
	var q metav1.EtcdRequest
	_ = c.SetReadDeadline(time.Now().Add(handshakeMax))
	if etcdwire.Read(c, &q) != nil {
		return
	}
	var err error
	if r := q.GetRecovery(); r != nil {
		others := d.peers.greet(ctx, etcdwire.Addresses(d.state().GetMembers()), recoverySearchMax)
		err = checkUnheard(ctx, d.o.Identity, d.state(), others)
		if err == nil {
			err = d.do(ctx, func() error { return d.recover(r, others) })
		}
	}
	d.reply(c, err)
}

func (d *Daemon) recover(r *metav1.EtcdRecovery, others []*metav1.EtcdState) error {
	own := d.state()
	if err := checkRecovery(own, others, r.GetEmpty()); err != nil || !r.GetApply() {
		return err
	}
	d.failed = d.stopEtcd()
	if d.failed != nil {
		return d.failed
	}
	generation := d.peers.nextGeneration(own)
	if r.GetEmpty() {
		generation = etcdwire.Unrestored
	}
	s, err := d.dir.newCluster(generation, !r.GetEmpty(), d.fatal)
	if err != nil {
		d.failed = fmt.Errorf("create a new cluster in %s: %w", d.o.Dir, err) // the next start finds the old member or the new one
		return d.failed
	}
	d.o.Log.Warn("etcd was forced into a new cluster")
	d.peers.forgetNewest()
	d.setMember(s, nil)
	return nil
}

// restored lets a cluster that started empty replace older ones.
func (d *Daemon) restored(name string) error {
	s := proto.CloneOf(d.mu.state)
	if name != s.GetSelf().GetName() || s.GetGeneration() != etcdwire.Unrestored {
		return nil
	}
	s.Generation = d.peers.nextGeneration(s)
	if err := d.save(s); err != nil {
		return err
	}
	d.setState(s)
	return nil
}

// CanContinue reports whether a daemon has a member from which a recovery can continue.
func CanContinue(s *metav1.EtcdState) bool {
	return s.GetPhase() == etcdwire.Member || s.GetPhase() == etcdwire.Stale && s.GetSelf().GetId() != 0
}

// checkRecovery returns an error if a recovery is not needed, or would lose more metadata than necessary. others are
// the daemons that respond.
func checkRecovery(own *metav1.EtcdState, others []*metav1.EtcdState, empty bool) error {
	all, _ := etcdcontacts.Usable(append([]*metav1.EtcdState{own}, others...))
	best := etcdwire.Newest(all)
	if best != nil {
		voters := etcdwire.Voters(best.GetMembers())
		running := slices.DeleteFunc(slices.Clone(voters), func(m *metav1.EtcdPeer) bool { return etcdwire.Running(all, m.GetName()) == nil })
		if 2*len(running) > len(voters) {
			return fmt.Errorf("etcd needs no recovery, because most of its voters are running (%s): see ashlar cluster status", etcdwire.Machines(running))
		}
	}
	hasData := CanContinue(own)
	switch stale := slices.IndexFunc(others, func(s *metav1.EtcdState) bool { return s.GetPhase() == etcdwire.Stale }); {
	case best != nil && best != own:
		return fmt.Errorf("%s has more recent metadata than this machine: run ashlar recover there", best.GetSelf().GetMachine())
	case hasData && empty:
		return errors.New("this machine still has a member with the metadata: run the command without --empty")
	case !hasData && stale >= 0:
		return fmt.Errorf("%s still has a member with the metadata: run ashlar recover there", others[stale].GetSelf().GetMachine())
	case !hasData && !empty:
		return errors.New("this machine has no etcd member, and no machine that has one responds: start such a machine and run the command there. " +
			"If all members are lost, add --empty, and then restore a backup (docs/disaster-recovery.md)")
	}
	return nil
}
