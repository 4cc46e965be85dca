package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// upgradeOrder is the order in which the daemons get the installed build. At SIGTERM a chunkserver and etcd transfer their
// leadership, and the active metaserver steps down, so nobody waits for a timeout.
//
//   - The console is first. If the build cannot run on this machine at all, the upgrade fails before it affects any I/O.
//   - The worker follows. It gives up its claims, and jobs resume with the slices that are not finished.
//   - The chunkservers are next, while the metaserver that tells gateways about them is undisturbed.
//   - Etcd precedes the metaserver, which cannot become ready without it. So the way back works if the new etcd is faulty.
//   - The gateway is last. A host with one path depends on it, so it gets only a build that runs everything else. Its
//     commands must finish within a second, so it waits for electionsMax.
var upgradeOrder = []string{roleConsole, roleWorker, roleChunkserver, roleEtcd, roleMetaserver, roleGateway}

const (
	// A restarted daemon fails the upgrade if it exits exitsMax times, or is not ready after readyMax.
	exitsMax = 3
	readyMax = 10 * time.Minute
	// wayBack ends the errors of daemons that the installed build cannot run.
	wayBack = "fix that and upgrade again, or install the previous package and upgrade to it"
)

// electionsMax is how long after its chunkserver is ready a copyset with one replica may lack a leader: twice the default
// election timeout, and the gateway's retry. Tests shorten it.
var electionsMax = 2 * time.Second

// upgrade carries out an UpgradeOrder. It keeps no progress: after the exec, a kill or a power cut it starts over, and skips
// what runs the installed build.
func (s *supervisor) upgrade(ctx context.Context, o *order) error {
	if err := s.until(ctx, func() (bool, error) {
		o.setStep("checking the installed binary")
		if len(s.stopped) > 0 {
			return false, errors.New("the cluster is shutting down: cancel that first")
		}
		return true, nil
	}); err != nil {
		return err
	}
	b := s.installed.examine(ctx)
	switch want := o.upgrade; {
	case b.err != nil:
		return b.err
	case b.Build.Version != want.GetVersion():
		return fmt.Errorf("%s has version %s, not %s: install the same package on each machine", s.installed.path, b.Build.Version, want.GetVersion())
	case b.Level < want.GetLevel():
		return fmt.Errorf("version %s supports feature level %d, but the cluster is at %d: install a later release", b.Build.Version, b.Level, want.GetLevel())
	case b.Build != ownBuild():
		_ = s.call(ctx, func() { o.setStep("re-executing the supervisor") }) // switchTo gets the error again
		return s.switchTo(ctx, b)
	}
	var daemons []*process
	if err := s.call(ctx, func() {
		daemons = slices.SortedStableFunc(slices.Values(s.processes), func(a, b *process) int {
			return cmp.Compare(slices.Index(upgradeOrder, a.spec.role), slices.Index(upgradeOrder, b.spec.role))
		})
	}); err != nil {
		return err
	}
	u := &rollout{supervisor: s, order: o, binary: b, exits: map[*process]uint32{}}
	for _, p := range daemons {
		if err := u.replace(ctx, p); err != nil {
			return err
		}
	}
	return s.until(ctx, func() (bool, error) { return true, u.check() })
}

// rollout is the part of an upgrade after the exec.
type rollout struct {
	*supervisor
	order  *order
	binary *binary
	// exits has the unplanned exits that each daemon had when it became ready with the installed build.
	exits map[*process]uint32
}

// check returns an error if a daemon has exited since it became ready with the installed build.
func (u *rollout) check() error {
	for p, n := range u.exits {
		if p.restarts > n {
			p.awaited = p.state != apistate.ProcessRunning
			return fmt.Errorf("%s has exited after its upgrade (%s): %s", p.spec.name, cmp.Or(p.exited, "see its log"), wayBack)
		}
	}
	return nil
}

// replace gives one daemon the installed build.
func (u *rollout) replace(ctx context.Context, p *process) error {
	if err := u.awaitElections(ctx, p); err != nil {
		return err
	}
	var was process // a copy for this goroutine
	if err := u.until(ctx, func() (bool, error) {
		was = *p
		return true, u.check()
	}); err != nil {
		return err
	}
	if was.running == nil || was.build == ownBuild() {
		return u.await(ctx, p)
	}
	responds, why := probe(ctx, was.admin, was.spec)
	unready := responds && why != nil || !responds && was.state != apistate.ProcessRunning
	// A gateway that is not ready has no hosts yet.
	if was.spec.role == roleGateway && !unready && !u.order.restartGateway && was.stopping.IsZero() {
		return u.handOver(ctx, p, &was)
	}
	if err := u.call(ctx, func() {
		u.order.setStep("restarting " + p.spec.name)
		if p.running == was.running {
			p.awaited = p.awaited || !unready
			p.next = time.Time{}
			u.stop(p)
		}
	}); err != nil {
		return err
	}
	return u.await(ctx, p)
}

// awaitElections delays a gateway that runs another build until each chunkserver has been ready for electionsMax. A handover
// would drop the sessions whose commands wait for a leader.
func (u *rollout) awaitElections(ctx context.Context, p *process) error {
	began := time.Now() // bounds the wait, also if a chunkserver keeps restarting
	return u.until(ctx, func() (bool, error) {
		if p.spec.role != roleGateway || p.running == nil || p.build == ownBuild() || time.Since(began) >= electionsMax {
			return true, nil
		}
		u.order.setStep("waiting for the copysets to elect their leaders")
		return !slices.ContainsFunc(u.processes, func(c *process) bool {
			return c.spec.role == roleChunkserver && c.state == apistate.ProcessRunning && time.Since(c.since) < electionsMax
		}), nil
	})
}

// await waits until a daemon runs no other build and, if an upgrade has stopped it while it was ready, is ready again. Others
// are not awaited, so that a failed disk prevents neither an upgrade nor the way back.
func (u *rollout) await(ctx context.Context, p *process) error {
	began := time.Time{}
	awaited := false
	exits := uint32(0)
	return u.until(ctx, func() (bool, error) {
		if began.IsZero() {
			began = time.Now()
			awaited = p.awaited
			exits = p.restarts
		}
		name := p.spec.name
		switch {
		case !slices.Contains(u.processes, p): // removed from the file
			return true, nil
		case u.stuck(p):
			return false, fmt.Errorf("%s does not exit even after SIGKILL, probably because a disk hangs: see dmesg, and reboot the machine", name)
		case !p.stopping.IsZero():
		case !p.awaited:
			if awaited {
				u.exits[p] = p.restarts
			}
			return true, nil
		case p.restarts >= exits+exitsMax:
			return false, fmt.Errorf("%s does not start (%s): %s", name, p.reason, wayBack)
		case time.Since(began) > readyMax:
			return false, fmt.Errorf("%s is not ready after %v (%s): %s", name, readyMax, cmp.Or(p.reason, "it does not respond"), wayBack)
		default:
			u.order.setStep("waiting for " + name + " to be ready")
		}
		return false, nil
	})
}

// handOver makes the gateway re-execute itself. It never restarts it.
func (u *rollout) handOver(ctx context.Context, p, was *process) error {
	const remedy = "to restart it instead, which disconnects its hosts, run ashlar machine upgrade --restart-gateway on that machine"
	if err := u.until(ctx, func() (bool, error) {
		u.order.setStep("handing over the gateway")
		switch {
		case was.admin == "":
			return false, errors.New("the gateway has no admin-listen, which a handover needs: " + remedy)
		case !u.installed.unchanged(u.binary):
			return false, fmt.Errorf("%s has changed during the upgrade: upgrade again", u.installed.path)
		}
		if _, err := u.writeConfig(p.spec); err != nil { // the new program reads it
			u.log.Warn("cannot write the configuration of the gateway, so it keeps the previous one", zap.Error(err))
		}
		return true, nil
	}); err != nil {
		return err
	}
	// A later order waits for the outcome, which tells it the gateway's build.
	h, err := daemon.HandOver(context.WithoutCancel(ctx), was.running.Pid, was.admin)
	if err != nil {
		return fmt.Errorf("%w; %s", err, remedy)
	}
	return u.until(context.WithoutCancel(ctx), func() (bool, error) {
		u.noteHandover(p, was.running, h)
		u.order.change(func(st *metav1.OrderStatus) {
			st.HandedOver = true
			st.PauseMs = uint32(h.PauseMs)
			st.DroppedSessions = uint32(h.DroppedSessions)
		})
		if p.running != was.running || p.build != ownBuild() {
			return false, fmt.Errorf("the gateway has exited or runs another build (%s) after its handover: see its log, and upgrade again", h.Version)
		}
		return true, nil
	})
}

// followHandovers notices the handovers of one run of a gateway, which anybody may start with SIGHUP.
func (s *supervisor) followHandovers(ctx context.Context, p *process, run *os.Process, admin string) {
	for seen := 0; admin != "" && wait.Sleep(ctx, lookEvery) == nil; {
		if h, err := daemon.ReadHandover(ctx, admin); err == nil && h.Attempts > seen && h.State != daemon.HandoverRunning {
			seen = h.Attempts
			s.installed.examine(ctx)
			s.post(func() { s.noteHandover(p, run, h) })
		}
	}
}

// noteHandover records the outcome of a handover, unless it is known.
func (s *supervisor) noteHandover(p *process, run *os.Process, h daemon.HandoverStatus) {
	if p.running != run || uint32(h.Attempts) <= p.handover.GetAttempt() {
		return
	}
	p.handover = &metav1.GatewayHandover{Attempt: uint32(h.Attempts), Refusal: h.Reason}
	if h.State != daemon.HandoverDone && h.Version == p.build.Version {
		return
	}
	p.build = (build{Version: h.Version})
	if h.State == daemon.HandoverDone {
		p.handover.PauseMs = uint32(h.PauseMs)
		p.handover.DroppedSessions = uint32(h.DroppedSessions)
	}
	if b := s.installed.last.Load(); b != nil && b.Build.Version == h.Version {
		p.build = b.Build
	}
}
