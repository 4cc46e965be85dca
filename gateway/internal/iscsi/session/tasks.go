package session

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
)

// tasks indexes a session's live commands by task tag and by task set.
type tasks struct {
	byTag     map[pdu.ITT]*Task
	sets      map[sam.LUN]*taskSet
	free      *Task // recycled tasks
	running   int   // tasks handed out in Effects.Start and not yet passed to Complete
	immediate int   // SCSI commands for immediate delivery
}

// add returns a blank task for a command that arrived on c.
func (a *tasks) add(c *Conn) *Task {
	t := a.free
	if t == nil {
		t = &Task{s: c.s}
		t.cmd.Alloc = t.alloc
	} else {
		a.free = t.next
		t.next = nil
	}
	if t.ctx == nil {
		ctx, cancel := context.WithCancel(c.s.ctx)
		t.ctx = backend.WithCommand(ctx, t)
		t.cancel = cancel
	}
	t.conn, t.stage = c, stageOrder
	return t
}

// forget frees the tag of t for another command.
func (a *tasks) forget(t *Task) {
	if a.byTag[t.itt] == t {
		delete(a.byTag, t.itt)
	}
}

// any reports whether a task matches.
func (a *tasks) any(match func(*Task) bool) bool {
	for _, t := range a.byTag {
		if match(t) {
			return true
		}
	}
	return false
}

// set returns the task set of lun. Empty sets are dropped when there are many, so commands for unmapped LUNs cannot
// grow the map without limit.
func (a *tasks) set(lun sam.LUN) *taskSet {
	u := a.sets[lun]
	if u == nil {
		if len(a.sets) > 2*WindowMax {
			a.dropSets()
		}
		u = &taskSet{}
		a.sets[lun] = u
	}
	return u
}

// dropSets removes the empty task sets.
func (a *tasks) dropSets() {
	for lun, u := range a.sets {
		if u.enabled == 0 && len(u.waiting) == 0 {
			delete(a.sets, lun)
		}
	}
}

// anyTask matches all tasks.
func anyTask(*Task) bool { return true }

// on returns a function that matches the tasks on lun, in any LUN format.
func on(lun sam.LUN) func(*Task) bool {
	number, ok := lun.Number()
	return func(t *Task) bool {
		n, known := t.cmd.LUN.Number()
		return known && ok && n == number
	}
}
