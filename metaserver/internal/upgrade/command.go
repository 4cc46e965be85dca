package upgrade

import (
	"cmp"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// The functions of this file return the record after an administrator's command, or r itself if it changes nothing.

// start begins an upgrade with a new id, or continues the one to the same version.
func start(r *Record, c *Cluster, q *metav1.StartUpgradeRequest, id string) (*Record, error) {
	p := Plan(r, c)
	continues := r.Open() && r.Version == p.GetVersion()
	switch {
	case len(p.GetObstacles()) > 0:
		return nil, apierr.New(apierr.Precondition, "the upgrade cannot start.\n%s", strings.Join(p.GetObstacles(), "\n"))
	case q.GetVersion() != "" && q.GetVersion() != p.GetVersion():
		return nil, apierr.New(apierr.Precondition, "the machines now have version %s installed, not %.255q: check the plan again", p.GetVersion(), q.GetVersion())
	case len(p.GetPauses()) > 0 && !q.GetAcceptPause() && (!continues || !r.AcceptPause):
		return nil, apierr.New(apierr.Precondition, "the cluster lacks the redundancy to restart its machines without a pause.\n%s\n"+
			"Hosts stay logged in, and their commands wait. To accept that: ashlar cluster upgrade start --accept-pause", strings.Join(p.GetPauses(), "\n"))
	case continues:
		next, err := resume(r)
		newChoices := (q.GetAcceptPause() && !r.AcceptPause) || q.GetMachineTimeoutSeconds() != 0
		if err != nil || (next == r && !newChoices) {
			return next, err
		}
		return next.with(func(n *Record) {
			n.AcceptPause = n.AcceptPause || q.GetAcceptPause()
			n.TimeoutSeconds = cmp.Or(q.GetMachineTimeoutSeconds(), n.TimeoutSeconds)
		}), nil
	case r.State == Done && r.Version == p.GetVersion() &&
		!slices.ContainsFunc(p.GetMachines(), func(m *metav1.UpgradeMachine) bool { return m.GetState() != Done }):
		return r, nil
	}
	return r.successor(p.GetVersion()).with(func(n *Record) {
		n.ID = id
		n.State = Running
		n.StartedUnixMs = c.Now.UnixMilli()
		n.AcceptPause, n.TimeoutSeconds = q.GetAcceptPause(), q.GetMachineTimeoutSeconds()
	}), nil
}

var errNone = apierr.New(apierr.Precondition, "no upgrade is in progress: see ashlar cluster upgrade status")

func pause(r *Record) (*Record, error) {
	switch {
	case !r.Open():
		return nil, errNone
	case r.State != Running:
		return r, nil
	}
	return r.with(func(n *Record) { n.State = Paused }), nil
}

func resume(r *Record) (*Record, error) {
	switch {
	case !r.Open():
		return nil, errNone
	case r.State == Running:
		return r, nil
	}
	return r.with(func(n *Record) {
		n.State = Running
		n.Problem = ""
		n.setRemedy(nil)
		n.Attempts++
	}), nil
}

func cancel(r *Record, nowUnixMs int64) (*Record, error) {
	switch {
	case r.State == Canceled:
		return r, nil
	case !r.Open():
		return nil, errNone
	}
	return r.with(func(n *Record) {
		n.State = Canceled
		n.Problem = ""
		n.setRemedy(nil)
		n.EndedUnixMs = nowUnixMs
	}), nil
}
