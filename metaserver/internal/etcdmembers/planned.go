package etcdmembers

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// stays reports whether a member is meant to remain one.
func (m *Member) stays() bool { return !m.Gone && !m.Draining }

// has reports whether f holds for any member.
func (v *View) has(f func(*Member) bool) bool { return len(v.where(f)) > 0 }

// paused reports whether a member may be down as planned. Changes that only improve the placement then wait.
func (v *View) paused() bool { return v.has(func(m *Member) bool { return m.Expected }) }

// handOver takes the leadership away from a machine that may stop.
func handOver(v *View) Step {
	heirs := v.where(func(m *Member) bool { return !m.Learner && m.Healthy && m.stays() && !m.Expected })
	if len(heirs) > 0 && v.has(func(m *Member) bool { return m.Leader && (m.Expected || m.Draining) }) {
		return Step{Lead, heirs[0].Name}
	}
	return Step{}
}

// Changing reports whether a member is being added or removed.
func (v *View) Changing() bool {
	action := Decide(v).Action
	return action != Wait && action != Lead || len(v.Members) > Wanted
}

// Builtin reports whether etcd is the built-in one.
func (c *Controller) Builtin() bool { return c != nil && c.o.Etcd.Builtin() }

// HandsOver reports whether a machine has the leader although another voter could take over, or may have.
func (c *Controller) HandsOver(machine string) bool {
	v := c.View()
	if v == nil {
		return c.Builtin()
	}
	return v.has(func(m *Member) bool { return m.Leader && m.Machine == machine }) &&
		v.has(func(m *Member) bool {
			return !m.Learner && m.Healthy && m.stays() && !m.Expected && m.Machine != machine
		})
}

// Moves reports whether a machine that is being drained has a vote that another machine is about to take, or may have.
func (c *Controller) Moves(machine string) bool {
	v := c.View()
	if v == nil {
		return c.Builtin()
	}
	return v.has(func(m *Member) bool { return m.Machine == machine && !m.Learner }) &&
		(len(v.Spares) > 0 || len(v.voters()) > Wanted || v.has(func(m *Member) bool { return m.Machine != machine && m.stays() && (m.Learner || len(v.voters()) == 2) }))
}

// CheckDrain returns an error unless another machine can take the vote of one that would be drained. draining reports
// whether a machine is being drained already.
func (c *Controller) CheckDrain(machine, name string, draining func(machine string) bool) error {
	if !c.Builtin() {
		return nil
	}
	v := c.View()
	if v == nil {
		return apierr.New(apierr.Precondition, "the state of etcd's members is not known: see ashlar cluster status, and retry")
	}
	stays := func(id string) bool { return id != machine && !draining(id) }
	others := len(v.where(func(m *Member) bool { return stays(m.Machine) && !m.Gone })) +
		len(slices.DeleteFunc(slices.Clone(v.Spares), func(s Spare) bool { return !stays(s.Machine) }))
	if v.has(func(m *Member) bool { return m.Machine == machine && !m.Learner }) && others < min(len(v.voters()), Wanted) {
		return apierr.New(apierr.Precondition, "the etcd member of %s has nowhere to go: first add a machine with the role metaserver (ashlar machine token), "+
			"or %s", name, action.ForceDrain.Say("add --force to move everything else"))
	}
	return nil
}
