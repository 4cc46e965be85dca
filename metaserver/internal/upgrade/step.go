package upgrade

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// steadyFor is how long a restarted machine must be in service before the next one follows. Heartbeats and the checks
// of etcd come once a second, so none from before the restart counts after that.
const steadyFor = 2 * time.Second

// Timers is what Step remembers within a term. After a failover, the times start again.
type Timers struct {
	// key identifies the wait that the other fields measure.
	key string
	// began is when the wait began, progress when it last advanced, and left the least Machine.Left so far.
	began, progress time.Time
	left            int
	// taken is true once the current machine has reported its order.
	taken bool
	// steady is since when the current machine has been in service, with that count of restarts.
	steady   time.Time
	restarts uint32
}

// Decision is the result of a Step.
type Decision struct {
	// Record is to be stored. It is nil if nothing changes.
	Record *Record
	// Order is offered to the record's current machine until the next step. It is nil if none may be sent.
	Order *metav1.MachineOrder
	// Text says what the upgrade is doing or waiting for.
	Text   string
	Timers Timers
}

// stepper is one Step.
type stepper struct {
	Decision
	r *Record
	c *Cluster
}

// Step decides what an upgrade does next. t is the result of the previous step in this term.
func Step(r *Record, c *Cluster, t Timers) Decision {
	if key := fmt.Sprint(r.ID, "/", r.Attempts, "/", r.Phase); t.key != key {
		t = Timers{key: key, began: c.Now, progress: c.Now}
	}
	s := &stepper{Decision{Timers: t}, r, c}
	switch m := c.machine(r.Machine); {
	case r.Machine != "" && m == nil:
		s.Record = r.with(func(n *Record) {
			n.Machine = ""
			n.Phase = ""
			n.Order = ""
		})
	case r.Phase == Restarting:
		s.restarting(m)
	case r.Phase == CatchingUp:
		s.catchingUp(m)
	case r.Order != "" && r.Phase == Failed && ended(m, r.Order):
		s.Record = r.with(func(n *Record) { n.Order = "" })
	case r.State == Running && !r.Busy():
		s.next()
	}
	return s.Decision
}

// ended reports whether an order can no longer restart anything on a machine.
func ended(m *Machine, order string) bool {
	return m.Order.GetState() != apistate.OrderRunning && (m.Order.GetId() == order || m.settled())
}

// restarting offers the order, and waits for its end.
func (s *stepper) restarting(m *Machine) {
	s.measure(m)
	switch taken := m.Order.GetId() == s.r.Order; {
	case !m.Reporting:
		s.wait(fmt.Sprintf("Waiting for %s to report.", m.Name), silent(m))
	case taken && m.Order.GetState() == apistate.OrderDone:
		s.Record = s.r.with(func(n *Record) {
			n.Phase = CatchingUp
			n.Order = ""
		})
	case taken && m.Order.GetState() == apistate.OrderFailed:
		s.stop(orderFailed(m))
	case taken:
		if t := &s.Timers; !t.taken {
			t.taken = true
			t.progress = s.c.Now
		}
		step := cmp.Or(m.Order.GetStep(), "starting")
		s.wait(fmt.Sprintf("Machine %s: %s.", m.Name, step), stuck(m, step))
	default:
		s.offer(m)
	}
}

// offer offers the order if that is still safe. Much may have happened since it was stored, above all in a failover.
func (s *stepper) offer(m *Machine) {
	text := fmt.Sprintf("Machine %s: starting.", m.Name)
	p := stuck(m, "it has not taken the order")
	if !m.settled() {
		if s.awaitOthers(m) {
			return
		}
		if k, found := s.c.risk(s.r, m, s.Timers.began); found {
			if !k.Temporary || s.c.Now.Sub(s.Timers.began) > steadyFor { // reports are due by then
				text = unsafe(m, k)
			}
			s.waitForRisk(text, m, k)
			return
		}
	}
	s.Order = &metav1.MachineOrder{
		Id: s.r.Order, Action: &metav1.MachineOrder_Upgrade{Upgrade: &metav1.UpgradeOrder{Version: s.r.Version, Level: uint32(s.c.Level)}},
	}
	s.wait(text, p)
}

// catchingUp waits until the current machine has been in service for steadyFor.
func (s *stepper) catchingUp(m *Machine) {
	s.measure(m)
	t := &s.Timers
	if !m.known() || m.Unready != "" || m.Restarts != t.restarts || !m.runs(s.r.Version) {
		t.steady = time.Time{}
		t.restarts = m.Restarts
	} else {
		t.steady = cmp.Or(t.steady, s.c.Now)
	}
	switch {
	case m.Crashing != "":
		s.stop(crashing(m))
	case !m.known():
		s.wait(fmt.Sprintf("Waiting for %s to report.", m.Name), silent(m))
	case !m.runs(s.r.Version) && m.Installed.GetVersion() != s.r.Version: // it has rebooted into another package
		s.stop(otherInstalled(m, s.r.Version))
	case t.steady.IsZero() || s.c.Now.Sub(t.steady) < steadyFor:
		text := cmp.Or(m.Unready, "checking that its daemons keep running")
		s.waitForService(m, text)
	default:
		s.Record = s.r.with(func(n *Record) {
			n.Machine = ""
			n.Phase = ""
			n.Ended[m.ID] = s.c.Now.UnixMilli()
		})
	}
}

// next starts the next machine, or ends the upgrade.
func (s *stepper) next() {
	for _, m := range s.c.Machines {
		if p, found := unfit(m, s.r.Version, s.c.Level); found {
			s.stop(p)
			return
		}
	}
	queue := s.c.queue(s.r, s.r.Version)
	var first *Machine
	if len(queue) > 0 {
		first = queue[0]
	}
	if s.awaitOthers(first) {
		return
	}
	if first == nil {
		s.Record = s.r.with(func(n *Record) {
			n.State = Done
			n.EndedUnixMs = s.c.Now.UnixMilli()
			n.Machine = ""
			n.Phase = ""
		})
		return
	}
	if k, found := s.c.risk(s.r, first, time.Time{}); found {
		s.waitForRisk(unsafe(first, k), first, k)
		return
	}
	s.Record = s.r.with(func(n *Record) {
		n.Attempts++
		n.Machine = first.ID
		n.Phase = Restarting
		n.Order = fmt.Sprint(n.ID, "-", n.Attempts)
		n.Began[first.ID] = s.c.Now.UnixMilli()
		delete(n.Ended, first.ID)
	})
}

// awaitOthers waits while a machine may be restarting, or runs the new version and is not in service. It reports
// whether it does. first is the next machine, or nil.
func (s *stepper) awaitOthers(first *Machine) bool {
	for _, m := range s.c.Machines {
		switch {
		case m.Maintenance && (!m.known() || m.Unready != ""):
			s.Timers.progress = s.c.Now
			s.Text = fmt.Sprintf("Waiting for %s, which is in maintenance.", m.Name)
		case !m.known():
			s.wait(fmt.Sprintf("Waiting for %s to report.", m.Name), silent(m))
		case m == first: // its new order replaces any other
			continue
		case m.Order.GetState() == apistate.OrderRunning:
			step := cmp.Or(m.Order.GetStep(), "starting")
			s.wait(fmt.Sprintf("Machine %s: %s.", m.Name, step), stuck(m, step))
		case m.runs(s.r.Version) && m.Unready != "":
			s.waitForService(m, m.Unready)
		default:
			continue
		}
		return true
	}
	return false
}

// measure restarts the timeout whenever the current machine gets further than before.
func (s *stepper) measure(m *Machine) {
	if t := &s.Timers; m.Reporting && m.Left > 0 && (t.left == 0 || m.Left < t.left) {
		t.left = m.Left
		t.progress = s.c.Now
	}
}

// waitForService waits for a machine that has restarted. The timeout does not run while its replicas are getting bytes.
func (s *stepper) waitForService(m *Machine, what string) {
	if m.Advanced.After(s.Timers.progress) {
		s.Timers.progress = m.Advanced
	}
	s.wait(fmt.Sprintf("Machine %s: %s.", m.Name, what), stuck(m, what))
}

// waitForRisk waits until a machine can restart. The timeout does not run while the risk is temporary, because a rebuild, a
// catch-up or a maintenance may take hours. A copy that has stalled is not temporary.
func (s *stepper) waitForRisk(text string, m *Machine, k Risk) {
	if k.Temporary {
		s.Timers.progress = s.c.Now
	}
	s.wait(text, risky(m, k))
}

// wait waits for something, and stops with p if that takes too long.
func (s *stepper) wait(text string, p problem) {
	s.Text = text
	if s.c.Now.Sub(s.Timers.progress) >= s.r.timeout() {
		p.text = fmt.Sprintf("After %v without progress, %s", s.r.timeout(), strings.ToLower(p.text[:1])+p.text[1:])
		s.stop(p)
	}
}

// stop stops the upgrade. The current machine's order stays in the record until it has ended.
func (s *stepper) stop(p problem) {
	s.Order = nil
	s.Text = ""
	s.Record = s.r.with(func(n *Record) {
		if n.Machine != "" {
			n.Phase = Failed
		}
		if n.Open() {
			n.State = Stopped
			n.Problem = p.text
			n.setRemedy(slices.Concat(p.fix, proceed))
		}
	})
}
