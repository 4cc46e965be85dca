package maintenance

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Progress lists machines and daemons by their names in messages.
type Progress struct {
	// Pending are those that have yet to stop or to start. ByHand are those of them that no supervisor stops.
	Pending, ByHand []string
}

// add adds a daemon that has to stop. The supervisor of its machine stands for it while that is at work.
func (p *Progress) add(name string, supervised, covered bool) {
	if !covered {
		p.Pending = append(p.Pending, name)
	}
	if !supervised {
		p.ByHand = append(p.ByHand, name)
	}
}

// Progress returns what the current phase of a shutdown is waiting for.
func (c *Controller) Progress(s *Shutdown) Progress {
	if s.Stopping() {
		return c.observe().stopping(s)
	}
	return c.observe().starting(s)
}

// ShutdownPlan returns the names of the machines that a shutdown would stop, and the daemons that it could not.
func (c *Controller) ShutdownPlan() (machines, byHand []string) {
	n := c.observe()
	s := &Shutdown{Runs: map[string]string{}}
	for _, m := range n.machines {
		if m.Run != "" {
			machines = append(machines, m.Name)
			s.Runs[m.ID] = m.Run
		}
	}
	for _, s.Phase = range []string{Gateways, Chunkservers, Metaservers} {
		byHand = append(byHand, n.stopping(s).ByHand...)
	}
	return machines, byHand
}

// running reports whether a chunkserver may be running.
func (n *nodes) running(c topology.Chunkserver) bool { return c.Up || c.Silent || !c.Heard && !n.heard }

// stopping returns what has not stopped in the current phase. In the last one, a machine only has to confirm its order.
func (n *nodes) stopping(s *Shutdown) (p Progress) {
	busy := map[string]bool{}
	for _, m := range n.machines {
		o := n.order(m.ID, s.order())
		switch {
		case s.Runs[m.ID] == "" || m.Silent > silenceMax || o.GetState() == apistate.OrderDone:
		case o.GetState() == apistate.OrderFailed:
			p.add(fmt.Sprintf("%s (%s)", m.Name, o.GetError()), false, false)
		case o == nil || s.Phase != Metaservers:
			p.Pending = append(p.Pending, m.Name)
			busy[m.ID] = true
		}
	}
	for _, g := range n.Gateways {
		if s.Phase == Gateways && g.MayServe {
			p.add("gateway "+g.Name, s.Runs[g.Machine] != "", busy[g.Machine])
		}
	}
	for _, c := range n.Chunkservers {
		machine := n.owners[uint64(c.ID)]
		if s.Phase == Chunkservers && n.running(c) {
			p.add(fmt.Sprintf("chunkserver %d", c.ID), s.Runs[machine] != "", busy[machine])
		}
	}
	for _, c := range n.candidates {
		if s.Phase == Metaservers && !slices.ContainsFunc(n.machines, func(m *inventory.Machine) bool {
			return s.Runs[m.ID] != "" && slices.ContainsFunc(m.Metaservers, func(own inventory.Metaserver) bool { return own.Is(c) })
		}) {
			p.add("metaserver "+c.Name, false, false)
		}
	}
	return p
}

// restarted reports whether something was started that the shutdown had found running.
func (n *nodes) restarted(s *Shutdown) bool {
	for _, m := range n.machines {
		if run, known := s.Runs[m.ID]; m.Run != "" && m.Run != run && (known || s.Phase == Metaservers) {
			return true
		}
	}
	if s.Phase == Metaservers && slices.ContainsFunc(n.Chunkservers, func(c topology.Chunkserver) bool { return c.Up }) {
		return true
	}
	old := func(c election.Candidate) bool { return slices.Contains(s.Instances, c.Instance) }
	return len(s.Runs) == 0 && len(n.candidates) > 0 && !slices.ContainsFunc(n.candidates, old) // without supervisors, nothing else shows it
}

// missing returns the record without what is back, or was given up.
func (n *nodes) missing(s *Shutdown) *Shutdown {
	next := *s
	next.Machines = nil
	next.Chunkservers = nil
	next.Gateways = nil
	for _, m := range n.machines {
		idle := slices.ContainsFunc(m.Processes, func(p inventory.Process) bool { return p.State != apistate.ProcessRunning && !p.Failing })
		expected := slices.Contains(s.Machines, m.ID) && !m.Leaving
		silent := !m.Heard || m.Silent > silenceMax
		if expected && (silent || idle || n.obeys(s, m)) {
			next.Machines = append(next.Machines, m.ID)
		}
	}
	waiting := map[layout.ChunkserverID]bool{}
	for _, id := range s.Chunkservers {
		waiting[id] = true
	}
	for _, c := range n.Chunkservers {
		if waiting[c.ID] && !c.Up && !c.Removing && c.Successor == 0 {
			next.Chunkservers = append(next.Chunkservers, c.ID)
		}
	}
	for _, g := range n.Gateways {
		if slices.Contains(s.Gateways, g.ID) && !g.Up && !g.Removing {
			next.Gateways = append(next.Gateways, g.ID)
		}
	}
	return &next
}

// obeys reports whether a supervisor still follows an order of the shutdown, or has not reported since the start.
func (n *nodes) obeys(s *Shutdown, m *inventory.Machine) bool {
	return m.Supervised && m.Processes == nil || m.Run == s.Runs[m.ID] && isStopOrder(m.Order)
}

// starting returns what is not back yet. A machine stands for its daemons.
func (n *nodes) starting(s *Shutdown) (p Progress) {
	s = n.missing(s)
	for _, m := range n.machines {
		if slices.Contains(s.Machines, m.ID) {
			p.Pending = append(p.Pending, m.Name)
		}
	}
	for _, id := range s.Chunkservers {
		if !slices.Contains(s.Machines, n.owners[uint64(id)]) {
			p.Pending = append(p.Pending, fmt.Sprintf("chunkserver %d", id))
		}
	}
	for _, g := range n.Gateways {
		if slices.Contains(s.Gateways, g.ID) && !slices.Contains(s.Machines, g.Machine) {
			p.Pending = append(p.Pending, "gateway "+g.Name)
		}
	}
	return p
}
