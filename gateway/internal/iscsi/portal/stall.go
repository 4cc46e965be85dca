package portal

import (
	"errors"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

const (
	// A transfer has stalled if it has neither ended nor advanced by stallBytes within stallTicks (2 s). Ticks do not count
	// the time for which this process hangs.
	stallTicks, stallBytes = 8, 256 << 10
	// largeMin is the least output that may have been lost for its size. A host that acknowledges not even less is paused or
	// off, which is left to PingTimeout.
	largeMin = 1024
	// multipathPingInterval is Config.PingInterval for a host that could fail over. A ping is the only way to learn of a
	// command that was lost with its data. It also restarts the host's timers, which take 9 s on Linux. If the gateway can
	// send but not receive, the host's pause therefore grows by this interval and a tick.
	multipathPingInterval = 500 * time.Millisecond
)

var errStalled = errors.New("portal: data does not get through: check the MTU and the packet loss between the host and the portal")

// transfer measures one direction of a connection. The zero value has nothing pending.
type transfer struct {
	// goal is the byte count to be reached, or 0. ticks counts the ticks since it was set.
	goal  uint64
	ticks int
}

// tick reports whether the transfer has stalled. done counts the bytes so far, and pending those that should follow.
func (t *transfer) tick(done, pending uint64) (stalled bool) {
	switch {
	case pending == 0:
		*t = transfer{}
	case t.goal == 0 || done >= t.goal:
		*t = transfer{goal: done + pending}
	default:
		t.ticks++
	}
	return t.ticks >= stallTicks
}

// stallWatch finds out whether data gets through on a connection. runner.mu guards all fields except path.
type stallWatch struct {
	// path is the zero value for a connection that is not watched: a discovery, or one within this machine.
	path    pathKey
	in, out transfer
	// writes is the engine's count at the last tick.
	writes uint64
	// probed is the time of the last probe after an unanswered ping, since epoch.
	probed int64
	// repairedAt is the count of acknowledged bytes that shows that a stalled path works again. It is 0 if the path works.
	repairedAt uint64
}

// watchPath starts to watch a connection from another machine.
func (c *conn) watchPath(l target.Login) {
	peer := peerOf(c.nc).IP
	local, ok := c.nc.LocalAddr().(*net.TCPAddr)
	if ok && !local.IP.IsLoopback() && !peer.Equal(local.IP) {
		c.watch.path = pathKey{l, c.host, local.String()}
	}
}

// probeIfStalled starts a connection with a probe if its path has stalled. If that stalls too, the host's path check never
// gets its response, and so the host does not fail back.
func (c *conn) probeIfStalled() {
	if !c.p.stalls.has(c.watch.path) {
		return
	}
	d, err := deliveryOf(c.nc)
	if err != nil {
		return
	}
	c.r.locked("probe", func() {
		c.watch.repairedAt = d.acknowledged + d.waiting + session.ProbeBytes
		c.engine.Probe()
	})
}

// checkStall runs on each tick. It resets the stalled connection of a multipath host.
func (c *conn) checkStall(multipath bool) {
	d, err := deliveryOf(c.nc)
	if err != nil {
		return
	}
	w := &c.watch
	var stalled, responds, repaired bool
	c.r.locked("keeper", func() {
		stalled = c.outputStalled(d, multipath) || multipath && c.inputStalled(d)
		switch {
		case stalled:
			w.repairedAt = d.acknowledged + min(d.waiting, session.ProbeBytes) + 1
			heard := c.in.last.Load()
			responds = heard < w.probed || sinceEpoch()-heard < int64(time.Second)
		case w.repairedAt == 0:
			c.probeIfSilent(d)
		case d.waiting == 0 || d.acknowledged >= w.repairedAt:
			w.repairedAt = 0
			repaired = true
		}
	})
	if repaired {
		c.p.stalls.remove(w.path)
	}
	if !stalled {
		return
	}
	if first := c.p.stalls.add(w.path, d.mtu, responds, multipath); first {
		c.log.Warn("a path has stalled", zap.String("initiator", w.path.Initiator), zap.String("portal", w.path.portal), zap.Error(errStalled))
	}
	if multipath {
		_ = c.nc.SetLinger(0) // a reset does not wait behind the stalled output
		c.kill(&c.p.counters.sendTimeouts, errStalled)
	}
}

// outputStalled is less strict with a host that has no other path: any progress will do.
func (c *conn) outputStalled(d delivery, multipath bool) bool {
	pending := min(d.waiting, stallBytes)
	switch {
	case d.waiting < largeMin || d.windowClosed:
		pending = 0
	case !multipath:
		pending = 1
	}
	return c.watch.out.tick(d.acknowledged, pending)
}

// inputStalled expects no data while output is waiting, because the request for it may be part of that.
func (c *conn) inputStalled(d delivery) bool {
	writes, owed := c.engine.Writes()
	var pending uint64
	if (owed || c.in.within) && writes == c.watch.writes && d.waiting < largeMin {
		pending = stallBytes
	}
	c.watch.writes = writes
	return c.watch.in.tick(c.in.total.Load(), pending)
}

// probeIfSilent sends one probe to a host whose TCP has acknowledged the ping of an earlier tick, but that has sent nothing
// since. The host is either paused, or its reply waits behind a packet that is too large. In that case the probe is most
// likely lost too.
func (c *conn) probeIfSilent(d delivery) {
	heard := c.in.last.Load()
	if c.engine.Pinging() && heard < c.pinged && c.watch.probed < c.pinged && d.waiting == 0 {
		c.watch.probed = sinceEpoch()
		c.engine.Probe()
	}
}
