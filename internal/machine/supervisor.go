package machine

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/reexec"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// tickEvery is the interval at which the supervisor compares the running daemons with the wanted ones.
const tickEvery = 100 * time.Millisecond

// service is what a supervisor and its successors share.
type service struct {
	source    *source
	installed *installation
	log       *zap.Logger
	logs      *logs
	// notify sends a state to systemd.
	notify  func(state string)
	stopMax time.Duration
	// runID is as in the report.
	runID string
}

// supervisor runs the daemons of a machine. Its loop owns all fields that are not atomic. Other goroutines use post. The loop
// is locked to one thread, which starts all children: see package reexec.
type supervisor struct {
	service

	cfg *Config
	// version belongs to cfg, and applied to the last configuration whose obsolete daemons have stopped.
	version, applied string
	specs            []*spec
	// successor is a configuration with other directories. It needs a new supervisor.
	successor *Config

	// locked is the directory whose lock excludes other supervisors.
	locked *os.File
	socket statusSocket
	// processes are in start order, followed by those that are no longer wanted.
	processes []*process
	events    chan func()
	// ending is set once all daemons are to stop. done is closed when the loop has ended.
	ending bool
	done   chan struct{}

	// orders are the last ones, oldest first. reported is the id of the last one from the cluster.
	orders   []*order
	reported string
	// working is closed when the goroutine of the last order has ended, or nil. cancelWork asks it to.
	working    chan struct{}
	cancelWork func()
	// stopped are the roles of the last StopOrder.
	stopped   []string
	stoppedAt time.Time
	// acknowledged is the status of an order in the last report that has arrived. news asks for an early report.
	acknowledged atomic.Pointer[metav1.OrderStatus]
	news         chan struct{}

	// identity tells which certificate the machine has. certificateError is why it cannot be read.
	identity         *trust.Identity
	certificateError error
	// removedID is the id under which the machine was removed.
	removedID string
	link      *link
	address   addressCheck

	// fetches are the running calls of fetchAll, by admin address.
	fetches singleflight.Group

	published atomic.Pointer[snapshot]
	// summary is the last status line for systemd.
	summary string
}

// snapshot is the state for other goroutines. It is never modified.
type snapshot struct {
	state  *State
	report *metav1.ReportMachineRequest
}

// run supervises until ctx is done, an order stops all daemons or the directories change, and stops the daemons. saved is the
// state from before an exec, or nil.
func (s *supervisor) run(ctx context.Context, c *Config, saved *savedState, hangup <-chan os.Signal) (err error) {
	if saved == nil {
		if s.locked, err = lock(c); err != nil {
			return err
		}
		// A reset renames the file, and then stops the holder of the lock. It misses a supervisor that has only read the file.
		if _, err := os.Stat(s.source.file); os.IsNotExist(err) {
			_ = s.locked.Close() // only locked
			return s.source.notSetUp()
		}
	}
	s.events = make(chan func())
	s.done = make(chan struct{})
	s.news = make(chan struct{}, 1)
	s.cancelWork = func() {}
	s.identity, _ = trust.Open(c.IdentityDir, trust.Gateway, nil) // followCertificate gets the error again
	removed, _ := os.ReadFile(c.runFile("removed"))
	s.removedID = string(removed)
	s.use(c)
	if saved != nil {
		s.restore(saved)
	}
	s.step()

	// The status and the reports continue while the daemons stop.
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	if err := s.socket.listen(c); err != nil {
		s.log.Warn("cannot create the status socket yet, so local commands take the service for stopped", zap.Error(err))
	}
	wg.Go(func() { s.serveStatus(background, c) })
	wg.Go(func() { s.installed.follow(background) })
	s.notify("READY=1")
	s.loop(ctx, hangup)
	close(s.done)
	s.link.close()
	_ = s.locked.Close() // first, so that another supervisor can start as soon as Status reports none
	cancel()
	wg.Wait()
	return nil
}

func (s *supervisor) loop(ctx context.Context, hangup <-chan os.Signal) {
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for canceled, stop := ctx.Done(), reexec.Stop(); ; {
		select {
		case <-canceled:
			canceled = nil
			s.end()
		case <-stop:
			signal.Stop(stop) // a second signal ends the process
			s.end()
		case <-hangup:
			for _, p := range s.processes {
				p.next = time.Time{}
			}
		case event := <-s.events:
			event()
		case <-tick.C:
		}
		s.step()
		if s.ending && !slices.ContainsFunc(s.processes, func(p *process) bool { return !s.stuck(p) }) {
			return
		}
	}
}

// end makes the supervisor stop the daemons and exit.
func (s *supervisor) end() {
	if !s.ending || s.successor != nil {
		s.ending = true
		s.successor = nil
		s.cancelWork()
		s.notify("STOPPING=1")
	}
}

// post runs f in the loop, unless that has ended.
func (s *supervisor) post(f func()) {
	select {
	case s.events <- f:
	case <-s.done:
	}
}

// step brings the daemons closer to what is wanted.
func (s *supervisor) step() {
	var wanted []*spec
	if !s.ending {
		if c := s.source.changed(); c != nil && (c.Dir != s.cfg.Dir || c.IdentityDir != s.cfg.IdentityDir) {
			s.successor = c
			s.ending = true
			s.cancelWork()
		} else if c != nil {
			s.use(c)
		}
		s.followCertificate()
		if !s.removed() && !s.ending {
			wanted = s.wanted()
		}
	}
	if s.reconcile(wanted) && !s.ending {
		s.applied = s.version
	}
	s.publish()
}

// use switches to a valid configuration.
func (s *supervisor) use(c *Config) {
	s.cfg, s.version = c, c.Version()
	s.specs, _ = c.plan() // Validate has made the same plan
	s.log.Info("using the configuration", zap.String("file", s.source.file), zap.String("version", s.version))
	text, err := encode(c)
	if err == nil {
		err = updateFile(c.runFile("machine.yaml"), text)
	}
	if err != nil {
		_ = os.Remove(c.runFile("machine.yaml")) // an older one must not come back
		s.log.Warn("cannot keep a copy of the configuration", zap.Error(err))
	}
}

// wanted returns the daemons that should run. A console has no users to sign in until the cluster has certificates.
func (s *supervisor) wanted() []*spec {
	holder := s.identity.Holder()
	return slices.DeleteFunc(slices.Clone(s.specs), func(w *spec) bool {
		return slices.Contains(s.stopped, w.role) || w.role == roleConsole && s.cfg.Open && !holder.Has(trust.Metaserver)
	})
}

// reconcile stops the daemons that are not wanted as they are, and starts the others. It reports whether nothing is left to stop.
func (s *supervisor) reconcile(wanted []*spec) bool {
	var kept, obsolete []*process
	for _, w := range wanted {
		p := &process{spec: w, state: apistate.ProcessStarting, since: time.Now()}
		if i := slices.IndexFunc(s.processes, func(p *process) bool { return p.spec.name == w.name }); i >= 0 {
			p = s.processes[i]
		}
		kept = append(kept, p)
		switch {
		case p.running != nil && (!p.spec.same(w) || !p.stopping.IsZero()):
			obsolete = append(obsolete, p)
			continue
		case !p.spec.same(w): // the change may be the remedy
			p.next = time.Time{}
			p.delay = 0
			p.exited = ""
		}
		p.spec = w
		if p.running == nil {
			s.start(p)
		}
	}
	for _, p := range s.processes {
		if p.running != nil && !slices.Contains(kept, p) {
			kept, obsolete = append(kept, p), append(obsolete, p)
		}
	}
	s.processes = kept
	due := len(stopOrder)
	for _, p := range obsolete {
		if !s.stuck(p) {
			due = min(due, stopOrder[p.spec.role])
		}
	}
	for _, p := range obsolete {
		if stopOrder[p.spec.role] <= due || !p.stopping.IsZero() {
			s.stop(p)
		}
	}
	return due == len(stopOrder)
}

// state describes the supervisor and its daemons.
func (s *supervisor) state() *State {
	state := &State{Running: true, PID: os.Getpid(), Version: daemon.Version, Applied: s.applied, ConfigError: s.source.problem(), Removed: s.removed()}
	state.MayBeCopy = s.address.blocker != nil
	for _, p := range s.processes {
		state.Daemons = append(state.Daemons, p.status())
	}
	for _, w := range s.specs {
		if slices.Contains(s.stopped, w.role) && state.Daemon(w.name) == nil {
			state.Daemons = append(state.Daemons, (&process{spec: w, state: apistate.ProcessStopped, since: s.stoppedAt}).status())
		}
	}
	for _, o := range s.orders {
		state.Orders = append(state.Orders, o.status)
	}
	if b := s.installed.last.Load(); b != nil {
		state.Installed = &metav1.InstalledBinary{
			Version: b.Build.Version, Level: b.Level,
			Pending: b.Build != ownBuild() || slices.ContainsFunc(s.processes, func(p *process) bool { return p.running != nil && p.build != b.Build }),
		}
		if b.err != nil {
			state.Installed.Error = b.err.Error()
		}
	}
	return state
}

// publish makes the state available to Status, the reports and systemd.
func (s *supervisor) publish() {
	state := s.state()
	report := &metav1.ReportMachineRequest{
		Address: s.cfg.Address, Zone: s.cfg.Zone, Version: daemon.Version, Daemons: state.Daemons, ConfigError: state.ConfigError,
		Run: s.runID, Installed: state.Installed, Order: state.Order(s.reported),
	}
	if state.Daemon(roleConsole) != nil {
		report.ConsoleUrl = s.cfg.ConsoleURL()
	}
	if len(s.specs) > 0 {
		report.Etcd = s.specs[0].offer
	}
	before := &State{}
	if old := s.published.Swap(&snapshot{state, report}); old != nil {
		before = old.state
		if old.report.GetOrder() != report.GetOrder() {
			wait.Signal(s.news)
		}
	}
	if state.ConfigError != "" && state.ConfigError != before.ConfigError {
		s.log.Error("the configuration file is invalid, so the previous one stays in use", zap.String("why", state.ConfigError))
	}
	if state.Removed && !before.Removed {
		s.log.Error(removedMessage)
	}
	summary := fmt.Sprintf("all daemons are running (%d)", len(state.Daemons))
	if err := state.Ready(); err != nil {
		summary = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	if summary != s.summary {
		s.summary = summary
		s.notify("STATUS=" + summary)
	}
}
