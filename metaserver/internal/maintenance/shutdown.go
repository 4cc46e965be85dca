package maintenance

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The phases of a shutdown, in their order.
const (
	Gateways     = apistate.ShutdownGateways
	Chunkservers = apistate.ShutdownChunkservers
	Metaservers  = apistate.ShutdownMetaservers
	Starting     = apistate.ShutdownStarting
)

// stoppedRoles has the daemons that are stopped in each phase.
var stoppedRoles = map[string][]string{
	Gateways:     {"gateway"},
	Chunkservers: {"gateway", "chunkserver"},
	Metaservers:  {"gateway", "chunkserver", "console", "metaserver", "etcd"},
}

const (
	// stopPrefix and resumePrefix begin the ids of the orders that stop daemons and that start them again.
	stopPrefix, resumePrefix = "shutdown-", "resume-"
	// lastOrderDelay lets all machines receive and confirm the last order before the metaservers stop.
	lastOrderDelay = 4 * time.Second
	// silenceMax is the silence after which a shutdown no longer waits for a supervisor.
	silenceMax = 5 * time.Second
)

// Shutdown is the record of a shutdown. It is replaced, never modified.
type Shutdown struct {
	// Period bounds the stop, and then again the start.
	Period
	ID    string `json:"id"`
	Phase string `json:"phase"`
	// Runs has the run of each supervisor that is stopped, by machine id. Instances are those of the metaservers.
	Runs      map[string]string `json:"runs,omitempty"`
	Instances []string          `json:"instances,omitempty"`
	// Machines, Chunkservers and Gateways were up before the shutdown, and have not come back since.
	Machines     []string               `json:"machines,omitempty"`
	Chunkservers []layout.ChunkserverID `json:"chunkservers,omitempty"`
	Gateways     []uint64               `json:"gateways,omitempty"`
}

// Stopping reports whether daemons are being stopped. s may be nil.
func (s *Shutdown) Stopping() bool { return s != nil && s.Phase != Starting }

func (s *Shutdown) order() string { return stopPrefix + s.ID + "-" + s.Phase }

func isStopOrder(o *metav1.OrderStatus) bool { return strings.HasPrefix(o.GetId(), stopPrefix) }

func (c *Controller) putShutdown(x *metastore.Tx, s *Shutdown) {
	put(c, x, shutdownTable, shutdownKey, s, func() { c.mu.shutdown = s })
}

// ShutdownAdmissible returns why the cluster cannot be shut down whatever its hosts do, or nil.
func (c *Controller) ShutdownAdmissible() error {
	upgrading := c.State().Upgrading
	if m := c.o.Credentials.Find(upgrading); upgrading != "" && m != nil {
		return apierr.New(apierr.Precondition, "%s is being upgraded: wait for the upgrade, or pause it (ashlar cluster upgrade pause)", m.Name)
	}
	return nil
}

// Shutdown begins a shutdown, unless one is in progress. d bounds the wait for the machines at the next start.
func (c *Controller) Shutdown(ctx context.Context, d time.Duration) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		old := c.State().Shutdown
		if err := c.ShutdownAdmissible(); err != nil || old.Stopping() {
			return err
		}
		if old == nil {
			old = &Shutdown{}
		}
		n := c.observe()
		s := &Shutdown{Period: newPeriod(c.o.Now(), d), ID: rand.Text(), Phase: Gateways, Runs: map[string]string{}}
		for _, m := range n.machines {
			if m.Run != "" {
				s.Runs[m.ID] = m.Run
			}
			if m.Heard && m.Silent <= silenceMax || slices.Contains(old.Machines, m.ID) {
				s.Machines = append(s.Machines, m.ID)
			}
		}
		for _, cs := range n.Chunkservers {
			if n.running(cs) || slices.Contains(old.Chunkservers, cs.ID) {
				s.Chunkservers = append(s.Chunkservers, cs.ID)
			}
		}
		for _, g := range n.Gateways {
			if g.MayServe || slices.Contains(old.Gateways, g.ID) {
				s.Gateways = append(s.Gateways, g.ID)
			}
		}
		for _, m := range n.candidates {
			s.Instances = append(s.Instances, m.Instance)
		}
		c.putShutdown(x, s)
		c.record(x, events.Event{Kind: events.Shutdown, Action: "started", Text: "The cluster is shutting down."})
		return nil
	})
}

// CancelShutdown starts the daemons of a shutdown again or, after a start, ends the wait for the missing ones.
func (c *Controller) CancelShutdown(ctx context.Context) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		switch s := c.mu.shutdown; {
		case s.Stopping():
			c.start(x, s, "canceled", "The shutdown was canceled.")
		case s != nil:
			c.putShutdown(x, nil)
			c.record(x, events.Event{Kind: events.Shutdown, Action: "ended", Text: "The cluster no longer waits for the machines that have not started."})
		}
		return nil
	})
}

// start adds the change to the phase Starting to x.
func (c *Controller) start(x *metastore.Tx, old *Shutdown, action, text string) {
	s := *old
	s.Phase, s.Period = Starting, newPeriod(c.o.Now(), s.Length)
	c.putShutdown(x, &s)
	c.record(x, events.Event{Kind: events.Shutdown, Action: action, Text: text})
}

// stepShutdown stores the next state of the shutdown, and gives the orders that follow from the stored one.
func (c *Controller) stepShutdown(ctx context.Context) error {
	defer c.giveOrders()
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		switch s := c.mu.shutdown; {
		case s == nil:
		case !c.o.Now().Before(s.end):
			c.putShutdown(x, nil)
			c.record(x, events.Event{
				Kind: events.Shutdown, Action: "expired", Severity: events.Warning,
				Text: fmt.Sprintf("The cluster has waited %v for %s, and resumes its rebuilds.", s.Length, strings.Join(c.Progress(s).Pending, ", ")),
			})
		case s.Stopping():
			c.stepStop(x, s, c.observe())
		default:
			c.stepStart(x, s, c.observe())
		}
		return nil
	})
}

func (c *Controller) stepStop(x *metastore.Tx, s *Shutdown, n *nodes) {
	if n.restarted(s) {
		c.start(x, s, "starting", "The cluster is starting after a shutdown.")
		return
	}
	next := *s
	next.Runs = map[string]string{}
	for _, m := range n.machines {
		if m.Run != "" { // also one that was down at first
			next.Runs[m.ID] = m.Run
		}
	}
	maps.Copy(next.Runs, s.Runs)
	switch {
	case len(next.Runs) > len(s.Runs):
	case s.Phase == Metaservers || len(n.stopping(s).Pending) > 0:
		return
	case s.Phase == Gateways:
		next.Phase = Chunkservers
	default:
		next.Phase = Metaservers
		c.record(x, events.Event{Kind: events.Shutdown, Action: "stopped", Text: "All gateways and chunkservers have stopped."})
	}
	c.putShutdown(x, &next)
}

// stepStart removes what has come back from the record, so that a later failure of it is an ordinary one.
func (c *Controller) stepStart(x *metastore.Tx, s *Shutdown, n *nodes) {
	next := n.missing(s)
	switch left := len(next.Machines) + len(next.Chunkservers) + len(next.Gateways); {
	case left == 0:
		c.putShutdown(x, nil)
		c.record(x, events.Event{
			Kind: events.Shutdown, Action: "ended", Duration: c.o.Now().Sub(time.UnixMilli(s.SinceUnixMs)), Text: "All machines are back after the shutdown.",
		})
	case left < len(s.Machines)+len(s.Chunkservers)+len(s.Gateways):
		c.putShutdown(x, next)
	}
}

// giveOrders gives the orders of the current phase. Without one, it undoes those that supervisors still follow.
func (c *Controller) giveOrders() {
	s := c.State().Shutdown
	if s.Stopping() {
		for machine, run := range s.Runs {
			stop := &metav1.StopOrder{Roles: stoppedRoles[s.Phase], Run: run}
			if s.Phase == Metaservers {
				stop.DelayMs = uint32(lastOrderDelay.Milliseconds())
			}
			c.o.Inventory.Give(machine, &metav1.MachineOrder{Id: s.order(), Action: &metav1.MachineOrder_Stop{Stop: stop}})
		}
		c.given = s
		return
	}
	if c.given != nil {
		for machine := range c.given.Runs {
			c.o.Inventory.Withdraw(machine, c.given.order())
		}
		c.given = nil
	}
	for machine, r := range c.o.Inventory.Reports() {
		// Another order may have taken the place of the one that was to start the daemons.
		replaced := r.GetOrder().GetState() != apistate.OrderRunning &&
			slices.ContainsFunc(r.GetDaemons(), func(d *metav1.DaemonStatus) bool { return d.GetState() == apistate.ProcessStopped })
		id := strings.TrimPrefix(r.GetOrder().GetId(), stopPrefix)
		if isStopOrder(r.GetOrder()) || replaced {
			c.o.Inventory.Give(machine, &metav1.MachineOrder{Id: resumePrefix + id, Action: &metav1.MachineOrder_Stop{Stop: &metav1.StopOrder{Run: r.GetRun()}}})
		}
	}
}

// observe returns the state of all machines and daemons.
func (c *Controller) observe() *nodes {
	return &nodes{
		View: c.o.Topology.View(), machines: c.o.Inventory.Machines(), candidates: c.o.Candidates(), heard: c.o.Topology.Heard(),
		order: c.o.Inventory.OrderStatus, owners: c.o.Credentials.State().Chunkservers,
	}
}

// nodes is the state of all machines and daemons at one moment.
type nodes struct {
	*topology.View
	machines   []*inventory.Machine
	candidates []election.Candidate
	// heard is true if the term is old enough to tell which chunkservers are down.
	heard bool
	// order is Inventory.OrderStatus, and owners has the machine of each chunkserver.
	order  func(machine, order string) *metav1.OrderStatus
	owners map[uint64]string
}
