package portal

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

const (
	// overdueAfter is the time without a reply to a ping, or without the end of a write, after which a connection is
	// unresponsive.
	overdueAfter = 5 * time.Second
	// timeoutFor is how long a timeout is remembered, and timeoutsMax bounds their number.
	timeoutFor, timeoutsMax = 24 * time.Hour, 4096
)

// Timeout is a connection to a target that was closed because the initiator had stopped responding.
type Timeout struct {
	Initiator, Target string
	// Portal is the connection's local address, and Heard the time of its last input.
	Portal string
	Heard  time.Time
}

// timeouts holds the last timeout of each initiator and target.
type timeouts struct {
	mu   sync.Mutex
	last map[[2]string]Timeout
}

// add records the timeout of a connection.
func (t *timeouts) add(c *conn) {
	l := c.login
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == nil {
		t.last = map[[2]string]Timeout{}
	}
	if l.TargetName != "" && len(t.last) < timeoutsMax {
		t.last[[2]string{l.InitiatorName, l.TargetName}] = Timeout{l.InitiatorName, l.TargetName, c.nc.LocalAddr().String(), c.heard()}
	}
}

// forget is called when an initiator logs in to a target, or ends a connection in another way.
func (t *timeouts) forget(l *login.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.last, [2]string{l.InitiatorName, l.TargetName})
}

// Timeouts returns the timeouts of the last day after which the initiator has neither logged in nor out, in no
// particular order.
func (p *Portal) Timeouts() []Timeout {
	t := &p.timeouts
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.last, func(_ [2]string, o Timeout) bool { return time.Since(o.Heard) > timeoutFor })
	return slices.Collect(maps.Values(t.last))
}

// heard returns the time of the connection's last input.
func (c *conn) heard() time.Time {
	return time.Now().Add(time.Duration(c.in.last.Load() - sinceEpoch()))
}

// overdue reports whether the initiator is on its way to one of the timeouts of checkTime, or its path has stalled. The
// caller holds runner.mu.
func (c *conn) overdue() bool {
	if c.watch.stalled {
		return true
	}
	waited := c.out.since.Load()
	if waited == 0 && !c.engine.Pinging() {
		return false
	}
	if waited == 0 {
		waited = c.pinged
	}
	return sinceEpoch()-max(waited, c.in.last.Load()) >= int64(overdueAfter)
}
