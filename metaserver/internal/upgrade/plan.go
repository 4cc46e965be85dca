package upgrade

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// namesMax bounds the machines or daemons that a sentence names.
const namesMax = 5

// byHandSteps says how to upgrade daemons without a supervisor.
const byHandSteps = "Install the new binary, restart the metaservers (standbys first) and then the chunkservers, one at a time while " +
	"ashlar cluster status is healthy, and send SIGHUP to each gateway."

// Plan returns what Start would do. r is the current or last upgrade.
func Plan(r *Record, c *Cluster) *metav1.UpgradePlan {
	p := &metav1.UpgradePlan{}
	if len(c.Machines) == 0 {
		p.Obstacles = []string{"All daemons were started by hand, so the cluster cannot restart them. " + byHandSteps +
			" To upgrade with one command in future, run ashlar setup --adopt on each machine."}
		return p
	}
	planVersion(p, c)
	if r.Open() && r.State != Stopped && r.Version == p.GetVersion() { // it has passed the checks, and makes them again at each step
		p.Machines = machines(r, c)
		return p
	}
	next := r.successor(p.GetVersion())
	for _, m := range c.Machines {
		if k, found := unfit(m, "", c.Level); found {
			p.Obstacles = append(p.Obstacles, k.String())
		} else if !m.known() {
			p.Obstacles = append(p.Obstacles, silent(m).String())
		}
	}
	if len(p.GetObstacles()) == 0 {
		planRisks(p, next, c)
	}
	planByHand(p, c)
	p.Machines = machines(next, c)
	return p
}

// successor returns the record of an upgrade that replaces r, without a state. It inherits the current machine, which
// may still be restarting.
func (r *Record) successor(version string) *Record {
	next := &Record{Version: version, Machine: r.Machine, Order: r.Order, stored: r.stored}
	if r.Machine != "" {
		next.Phase = Failed
	}
	return next
}

// planVersion finds the version that is installed on all machines.
func planVersion(p *metav1.UpgradePlan, c *Cluster) {
	where := map[string][]string{}
	for _, m := range c.Machines {
		if v := m.Installed.GetVersion(); v != "" {
			where[v] = append(where[v], m.Name)
		}
	}
	var list []string
	for _, v := range slices.Sorted(maps.Keys(where)) {
		p.Version = v
		list = append(list, v+" on "+format.Few(where[v], namesMax))
	}
	if len(list) > 1 {
		p.Version = ""
		p.Obstacles = append(p.Obstacles, "The machines have different versions installed: "+strings.Join(list, "; ")+". Install the same package on all of them.")
	}
}

// planRisks adds what speaks against the restarts.
func planRisks(p *metav1.UpgradePlan, r *Record, c *Cluster) {
	queue := c.queue(r, r.Version)
	// The other machines cannot stop while one is broken. Its restart may repair it, as on the way back.
	repair := len(queue) > 0 && (queue[0].Crashing != "" || queue[0].ID == r.Machine)
	if repair {
		p.Notes = append(p.Notes, fmt.Sprintf("Machine %s goes first, because it has failed or its last restart was not completed.", queue[0].Name))
	}
	var obstacles, waits []string
	for i, m := range queue {
		for _, k := range c.Risks(m, time.Time{}) {
			switch {
			case k.Inherent:
				p.Pauses = append(p.Pauses, fmt.Sprintf("While %s restarts: %s", m.Name, k.Text))
			case repair && i > 0:
			case k.Temporary:
				waits = append(waits, fmt.Sprintf("The upgrade may have to wait before it restarts %s. %s", m.Name, k.Text))
			default:
				obstacles = append(obstacles, risky(m, k).String())
			}
		}
	}
	p.Obstacles = append(p.Obstacles, obstacles[:min(len(obstacles), namesMax)]...)
	if len(obstacles) > 0 && queue[0].Crashing != "" {
		p.Obstacles = append(p.Obstacles, "If daemons fail on several machines because of their version, run ashlar machine upgrade as root on each of them.")
	}
	p.Notes = append(p.Notes, waits[:min(len(waits), 1)]...)
}

// planByHand adds the daemons that the administrator has to restart.
func planByHand(p *metav1.UpgradePlan, c *Cluster) {
	var others []string
	for _, d := range c.ByHand {
		if d.GetVersion() != p.GetVersion() && p.GetVersion() != "" {
			others = append(others, d.GetKind()+" "+d.GetName())
		}
	}
	if len(others) > 0 {
		p.Notes = append(p.Notes, fmt.Sprintf("The upgrade omits daemons that were started by hand: %s. Upgrade them before or after it, not "+
			"during it. %s", format.Few(others, namesMax), byHandSteps))
	}
}

// machines lists the machines that are done, and then the queue.
func machines(r *Record, c *Cluster) (out []*metav1.UpgradeMachine) {
	queue := c.queue(r, r.Version)
	done := slices.DeleteFunc(slices.Clone(c.Machines), func(m *Machine) bool { return slices.Contains(queue, m) })
	slices.SortStableFunc(done, func(a, b *Machine) int { return cmp.Compare(r.Began[a.ID], r.Began[b.ID]) })
	for i, m := range slices.Concat(done, queue) {
		state := Pending
		switch {
		case m.ID == r.Machine && (r.Busy() || r.State == Stopped):
			state = r.Phase
		case i < len(done):
			state = Done
		case i == len(done) && r.State == Running && !r.Busy():
			state = Waiting
		}
		out = append(out, &metav1.UpgradeMachine{
			Name: m.Name, State: state, Running: strings.Join(m.Running, ", "), Installed: m.Installed.GetVersion(),
			StartedUnixMs: r.Began[m.ID], EndedUnixMs: r.Ended[m.ID],
		})
	}
	return out
}

// progress returns the API message of an upgrade, or nil if there has been none. step is Decision.Text.
func progress(r *Record, c *Cluster, step string) *metav1.UpgradeProgress {
	if r.State == "" {
		return nil
	}
	return &metav1.UpgradeProgress{
		State: r.State, Version: r.Version, Machines: machines(r, c), Step: step, Problem: r.Problem, Remedy: r.Remedy,
		StartedUnixMs: r.StartedUnixMs, EndedUnixMs: r.EndedUnixMs, AcceptPause: r.AcceptPause, RemedySteps: r.remedySteps(),
	}
}

// Unfinished says why the feature level must not rise to the given one now, and what to do. It returns "" if it may.
func Unfinished(r *Record, c *Cluster) (why, remedy string) {
	switch {
	case r.State == Running || r.Busy():
		return fmt.Sprintf("The upgrade to %s is in progress.", r.Version), "Wait until it is done (ashlar cluster upgrade status)."
	case r.Open():
		return fmt.Sprintf("The upgrade to %s is %s.", r.Version, r.State),
			"Continue it (ashlar cluster upgrade resume), or cancel it (ashlar cluster upgrade cancel)."
	}
	for _, m := range c.Machines {
		if l := level.Level(m.Installed.GetLevel()); l != 0 && l < level.Newest && c.Level < level.Newest {
			return fmt.Sprintf("Machine %s has version %s installed, which could not start at feature level %d.",
					m.Name, m.Installed.GetVersion(), level.Newest),
				"Install the new package there, or go back (ashlar cluster upgrade start)."
		}
	}
	return "", ""
}

// Available says how to switch to a newly installed package. It returns "" if every machine runs its installed binary.
func Available(c *Cluster) string {
	var names []string
	for _, m := range c.Machines {
		if m.Installed.GetPending() {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("The installed package is not running yet on %s. Once all machines have it, run ashlar cluster upgrade start.", format.Few(names, namesMax))
}
