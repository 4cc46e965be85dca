package portal

import (
	"errors"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

// Ticks do not count the time for which this process hangs.
const (
	// stallTicks is how long data may make no progress (7 s). TCP doubles the pause between its retransmissions, so an outage
	// of 3 s can stop a connection for more than twice as long.
	stallTicks = 28
	// suspectTicks is the time without progress after which a path is suspect (2 s). A host may give up a connection before
	// stallTicks, so its next one is on trial for trialTicks. The login has just shown that the network is up, so
	// suspectTicks are enough then.
	suspectTicks, trialTicks = 8, 16
	// trialReplyTicks is how long a ping may lack its reply on trial. A multipath host has then been silent for suspectTicks.
	// A command that is lost together with its data leaves no other trace.
	trialReplyTicks = 5
	// inFlightTicks is how long input may still arrive after an outage has stopped the output (1 s).
	inFlightTicks = 4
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
	pending bool
	// done is the byte count at the last tick, and idle the number of ticks for which it has not changed.
	done uint64
	idle int
}

// tick returns for how many ticks bytes have been pending without any progress. done counts the bytes so far.
func (t *transfer) tick(done uint64, pending bool) (idle int) {
	if pending && t.pending && done == t.done {
		t.idle++
	} else {
		*t = transfer{pending: pending, done: done}
	}
	return t.idle
}

// stallWatch finds out whether data gets through on a connection. runner.mu guards all fields except path.
type stallWatch struct {
	// path is the zero value for a connection that is not watched: a discovery, or one within this machine.
	path           pathKey
	in, out, reply transfer
	// probed is the time of the last probe after an unanswered ping, since epoch.
	probed int64
	// trial is the number of ticks for which the connection is still on trial.
	trial int
	// probeEnd is the count of acknowledged bytes at which the probe that starts a trial has passed.
	probeEnd uint64
	// repairedAt is the count of acknowledged bytes that shows that a suspect path works. It is 0 if the path is not suspect.
	repairedAt uint64
	// stalled means that the path has stalled, and has not been repaired since.
	stalled bool
}

// watchPath starts to watch a connection from another machine.
func (c *conn) watchPath(l target.Login) {
	peer := peerOf(c.nc).IP
	local, ok := c.nc.LocalAddr().(*net.TCPAddr)
	if ok && !local.IP.IsLoopback() && !peer.Equal(local.IP) {
		c.watch.path = pathKey{l, c.host, local.String()}
	}
}

// probeIfSuspect starts a connection with a probe if its path is suspect. If that stalls, the host's path check never gets
// its response, and so the host does not fail back. Only the session that has met the fault is on trial: another one may be
// that of boot firmware.
func (c *conn) probeIfSuspect() {
	s, suspect := c.p.stalls.get(c.watch.path)
	if !suspect {
		return
	}
	d, err := deliveryOf(c.nc)
	if err != nil {
		return
	}
	c.r.locked("probe", func() {
		if s.isid == c.login.ISID {
			c.watch.trial = trialTicks
		}
		c.watch.stalled = !s.first.IsZero()
		c.watch.probeEnd = d.acknowledged + d.waiting + session.ProbeBytes
		c.watch.repairedAt = c.watch.probeEnd
		c.engine.Probe()
	})
}

// finding is the result of one check of a connection.
type finding int

const (
	unchanged finding = iota
	repaired
	suspect
	// stalledSilently may also be a host that is off or paused, or a long outage.
	stalledSilently
	// stalledForSize means that small packets pass.
	stalledForSize
)

// checkStall runs on each tick. It resets a stalled connection if its host has another path.
func (c *conn) checkStall() {
	d, err := deliveryOf(c.nc)
	if err != nil {
		return
	}
	path := c.watch.path
	var found finding
	c.r.locked("keeper", func() {
		found = c.examine(d)
		c.probeIfSilent(d)
	})
	switch found {
	case unchanged:
	case repaired:
		c.p.stalls.remove(path)
	case suspect:
		c.p.stalls.suspect(path, c.login.ISID)
	case stalledSilently, stalledForSize:
		// A metaserver behind the same broken port considers all other gateways down. It may be right, so this happens only once.
		doubtful := found == stalledForSize && c.p.mayBeMultipath(path.Login) && !c.p.stalls.wasReset(path)
		reset := doubtful || c.p.isMultipath(path.Login)
		if first := c.p.stalls.add(path, c.login.ISID, d.mtu, found == stalledForSize, reset); first {
			c.log.Warn("a path has stalled", zap.String("initiator", path.Initiator), zap.String("portal", path.portal), zap.Error(errStalled))
		}
		if reset {
			_ = c.nc.SetLinger(0) // a reset does not wait behind the stalled output
			c.kill(&c.p.counters.sendTimeouts, errStalled)
		}
	}
}

// examine advances the watch by one tick.
func (c *conn) examine(d delivery) finding {
	w := &c.watch
	received := c.in.total.Load()
	large := d.waiting >= largeMin
	out := w.out.tick(d.acknowledged, large && !d.windowClosed)
	// No data is expected while output is waiting, because the request for it may be part of that.
	in := w.in.tick(received, !large && (c.in.within || c.engine.OwesData()))
	// A reply is missing only if the host's TCP has acknowledged the ping. Otherwise the host or its link is down.
	reply := w.reply.tick(received, c.engine.Pinging() && d.waiting == 0 && (c.engine.RepliesToPings() || w.trial > 0))
	// In another outage, output stalls although the probe has passed, and the host's TCP acknowledges no ping.
	probeLost := out >= suspectTicks && d.acknowledged < w.probeEnd
	inputLost := in >= suspectTicks && d.waiting == 0 || reply >= trialReplyTicks
	failsTrial := w.trial > 0 && (probeLost || inputLost)
	w.trial = max(w.trial-1, 0)

	switch idle := max(in, out); {
	case idle >= stallTicks || failsTrial:
		w.stalled = true
		w.awaitRepair(d)
		heard := c.in.last.Load()
		if failsTrial || out > 0 && (heard < w.probed || sinceEpoch()-heard < int64(out-inFlightTicks)*int64(keepTick)) {
			return stalledForSize
		}
		return stalledSilently
	case max(idle, reply) >= suspectTicks:
		w.awaitRepair(d)
		return suspect
	case w.repairedAt != 0 && (d.waiting == 0 || d.acknowledged >= w.repairedAt):
		w.repairedAt = 0
		w.stalled = false
		return repaired
	}
	return unchanged
}

// awaitRepair keeps the path suspect until a large packet of the waiting output has been acknowledged, or all of it.
func (w *stallWatch) awaitRepair(d delivery) {
	w.repairedAt = d.acknowledged + min(d.waiting, session.ProbeBytes) + 1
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
