package machine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/child"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// tickEvery is the interval at which the supervisor compares the running daemons with the wanted ones.
const tickEvery = 100 * time.Millisecond

// supervisor runs the daemons of a machine. Its loop owns all fields but published. Other goroutines use post.
type supervisor struct {
	source *source
	log    *zap.Logger
	// output takes the log lines of the daemons.
	output io.Writer
	// notify sends a state to systemd.
	notify  func(state string)
	stopMax time.Duration

	cfg *Config
	// version belongs to cfg, and applied to the last configuration whose obsolete daemons have stopped.
	version, applied string
	specs            []*spec
	// successor is a configuration with other directories. It needs a new supervisor.
	successor *Config

	parent *child.Parent
	// processes are in start order, followed by those that are no longer wanted.
	processes []*process
	events    chan func()
	// done is closed when the loop has ended.
	done chan struct{}

	// identity tells which certificate the machine has. certificateError is why it cannot be read.
	identity         *trust.Identity
	certificateError error
	// removedID is the id under which the machine was removed.
	removedID string
	link      *link

	published atomic.Pointer[snapshot]
	// summary is the last status line for systemd.
	summary string
}

// snapshot is the state for other goroutines. It is never modified.
type snapshot struct {
	state  *State
	report *metav1.ReportMachineRequest
}

// run supervises until ctx is done or the directories change, and stops the daemons.
func (s *supervisor) run(ctx context.Context, c *Config, hangup <-chan os.Signal) error {
	locked, err := lock(c)
	if err != nil {
		return err
	}
	s.parent, s.events, s.done = child.NewParent(), make(chan func()), make(chan struct{})
	defer s.parent.Close()
	s.identity, _ = trust.Open(c.IdentityDir, trust.Gateway, nil) // followCertificate gets the error again
	removed, _ := os.ReadFile(c.runFile("removed"))
	s.removedID = string(removed)
	s.use(c)
	s.step(false)

	// The status and the reports continue while the daemons stop.
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	l, err := listenStatus(c)
	if err != nil {
		s.log.Warn("cannot create the status socket yet, so local commands take the service for stopped", zap.Error(err))
	}
	wg.Go(func() { s.serveStatus(background, c, l) })
	s.notify("READY=1")
	s.loop(ctx, hangup)
	close(s.done)
	s.link.close()
	_ = locked.Close() // first, so that another supervisor can start as soon as Status reports none
	cancel()
	wg.Wait()
	return nil
}

func (s *supervisor) loop(ctx context.Context, hangup <-chan os.Signal) {
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for stop := ctx.Done(); ; {
		select {
		case <-stop:
			stop = nil
			s.notify("STOPPING=1")
		case <-hangup:
			for _, p := range s.processes {
				p.next = time.Time{}
			}
		case event := <-s.events:
			event()
		case <-tick.C:
		}
		ending := stop == nil || s.successor != nil
		s.step(ending)
		if ending && !slices.ContainsFunc(s.processes, func(p *process) bool { return !s.stuck(p) }) {
			return
		}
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
func (s *supervisor) step(ending bool) {
	var wanted []*spec
	if !ending {
		if c := s.source.changed(); c != nil && (c.Dir != s.cfg.Dir || c.IdentityDir != s.cfg.IdentityDir) {
			s.successor = c
		} else if c != nil {
			s.use(c)
		}
		if s.followCertificate(); !s.removed() && s.successor == nil {
			wanted = s.wanted()
		}
	}
	if s.reconcile(wanted) && !ending {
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
	if err = cmp.Or(err, updateFile(c.runFile("machine.yaml"), text)); err != nil {
		_ = os.Remove(c.runFile("machine.yaml")) // an older one must not come back
		s.log.Warn("cannot keep a copy of the configuration", zap.Error(err))
	}
}

// wanted returns the daemons that should run. A console has no users to sign in until the cluster has certificates.
func (s *supervisor) wanted() []*spec {
	if holder := s.identity.Holder(); s.cfg.Open && !holder.Has(trust.Metaserver) {
		return slices.DeleteFunc(slices.Clone(s.specs), func(s *spec) bool { return s.role == roleConsole })
	}
	return s.specs
}

// reconcile stops the daemons that are not wanted as they are, and starts the others. It reports whether nothing is left to stop.
func (s *supervisor) reconcile(wanted []*spec) bool {
	var kept, obsolete []*process
	for _, w := range wanted {
		p := &process{spec: w, state: Starting, since: time.Now()}
		if i := slices.IndexFunc(s.processes, func(p *process) bool { return p.spec.name == w.name }); i >= 0 {
			p = s.processes[i]
		}
		switch kept = append(kept, p); {
		case p.running != nil && (!p.spec.same(w) || !p.stopping.IsZero()):
			obsolete = append(obsolete, p)
			continue
		case !p.spec.same(w): // the change may be the remedy
			p.next, p.delay, p.exited = time.Time{}, 0, ""
		}
		if p.spec = w; p.running == nil {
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

// publish makes the state available to Status, the reports and systemd.
func (s *supervisor) publish() {
	state := &State{Running: true, PID: os.Getpid(), Applied: s.applied, ConfigError: s.source.problem(), Removed: s.removed()}
	for _, p := range s.processes {
		state.Daemons = append(state.Daemons, p.status())
	}
	report := &metav1.ReportMachineRequest{
		Address: s.cfg.Address, Zone: s.cfg.Zone, Version: daemon.Version, Daemons: state.Daemons, ConfigError: state.ConfigError,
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
