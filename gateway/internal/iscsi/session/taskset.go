package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// taskSet is this session's task set for one logical unit (SAM-5 section 8). Tasks of different sessions are not
// ordered against each other. A task enters in CmdSN order and may run immediately, unless its attribute or an older
// ORDERED task makes it wait.
type taskSet struct {
	enabled   int     // tasks that entered, do not wait, and have not ended
	exclusive *Task   // the ORDERED task among them; then enabled counts only it and HEAD OF QUEUE tasks
	waiting   []*Task // in the order in which they entered
	shared    int64   // bytes of shared memory that its tasks hold
	gate      unitGate
}

// enter puts t into the set.
func (u *taskSet) enter(t *Task) {
	t.entered = true
	u.shared += t.shared
	switch {
	case t.attr == pdu.AttrHeadOfQueue:
		u.enabled++
	case len(u.waiting) > 0 || u.exclusive != nil || t.attr == pdu.AttrOrdered && u.enabled > 0:
		t.waits = true
		u.waiting = append(u.waiting, t)
	default:
		u.enable(t)
	}
}

func (u *taskSet) enable(t *Task) {
	u.enabled++
	t.waits = false
	if t.attr == pdu.AttrOrdered {
		u.exclusive = t
	}
}

// leave removes t from the set and returns the tasks that may run as a result.
func (u *taskSet) leave(t *Task) []*Task {
	if !t.entered {
		return nil
	}
	t.entered = false
	if t.waits {
		t.waits = false
		u.waiting = slices.DeleteFunc(u.waiting, func(w *Task) bool { return w == t })
	} else {
		u.enabled--
		if u.exclusive == t {
			u.exclusive = nil
		}
	}
	n := 0
	for n < len(u.waiting) && u.exclusive == nil {
		w := u.waiting[n]
		if w.attr == pdu.AttrOrdered && u.enabled > 0 {
			break
		}
		u.enable(w)
		n++
	}
	if n == 0 {
		return nil
	}
	woken := slices.Clone(u.waiting[:n])
	u.waiting = slices.Delete(u.waiting, 0, n)
	return woken
}
