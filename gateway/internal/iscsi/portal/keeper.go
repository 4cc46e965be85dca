package portal

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// keeper does a session's housekeeping: it handles posted requests and timers, the events that no PDU triggers.
type keeper struct {
	r      *runner
	kick   chan struct{} // cap 1: there is something in posted
	over   chan struct{} // closed when the session has ended
	kept   chan struct{} // closed when the keeper has returned
	dropBy time.Time     // deadline for ending a dropped session, or zero; guarded by runner.mu
}

// keepTick is the keeper's timer interval. Timeouts may fire late by this much.
const keepTick = 250 * time.Millisecond

// run is the keeper's goroutine. A panic ends the session.
func (k *keeper) run() {
	defer close(k.kept)
	defer func() {
		if v := recover(); v != nil {
			k.r.panicked("keeper", v)
			k.r.breakLocked(false)
		}
	}()
	tick := time.NewTicker(keepTick)
	defer tick.Stop()
	for {
		select {
		case <-k.over:
			return
		case <-k.kick:
			k.handlePosted()
		case <-tick.C:
			k.checkTime()
		}
	}
}

// handlePosted carries out the posted requests.
func (k *keeper) handlePosted() {
	k.r.posted.Lock()
	end := k.r.posted.close
	memory := k.r.posted.memory
	gone := k.r.posted.gone
	lunsChanged := k.r.posted.lunsChanged
	k.r.posted.memory = false
	k.r.posted.gone = nil
	k.r.posted.lunsChanged = nil
	k.r.posted.Unlock()
	var conns []*conn
	k.r.locked("keeper", func() {
		k.r.abortUnits()
		for _, lun := range gone {
			k.r.engine.RemoveUnit(lun)
		}
		if memory {
			k.r.engine.Poll()
		}
		if lunsChanged != nil && end == nil {
			k.r.engine.Report(*lunsChanged, sense.AttentionLUNsChanged)
		}
		switch {
		case end == nil:
		case announcesDrop(end):
			k.r.engine.Drop()
			if k.dropBy.IsZero() {
				k.dropBy = time.Now().Add(dropGrace)
			}
		default:
			k.r.engine.End()
			conns = slices.Clone(k.r.conns)
		}
	})
	for _, c := range conns {
		_ = c.nc.Close()
	}
}

// dropGrace is the time that an initiator has to read the message that its session is being dropped.
const dropGrace = time.Second

// announcesDrop reports whether the initiator is notified when its session is dropped for the reason why. It is not if
// others are waiting for the session to end.
func announcesDrop(why error) bool {
	return errors.Is(why, errClosing) || errors.Is(why, target.ErrDenied) || errors.Is(why, target.ErrRemoved) ||
		errors.Is(why, target.ErrReset) || errors.Is(why, errUnfinished)
}

// checkTime checks the session's connections, and ends a dropped session after dropGrace.
func (k *keeper) checkTime() {
	var conns []*conn
	late := false
	k.r.locked("keeper", func() {
		conns = slices.Clone(k.r.conns)
		late = !k.dropBy.IsZero() && time.Now().After(k.dropBy)
		if late {
			k.r.engine.End()
		} else {
			k.r.engine.Tick()
		}
	})
	for _, c := range conns {
		if late {
			_ = c.nc.Close()
		} else {
			c.checkTime()
		}
	}
}

// checkTime pings an idle initiator, and drops one that does not reply or does not read its data. While a write is
// blocked on the initiator, silence means nothing and only SendTimeout applies.
func (c *conn) checkTime() {
	if c.reading.asked.Load() { // no reply can be read during a handover
		return
	}
	cfg := &c.p.cfg
	interval := cfg.PingInterval
	if c.watch.path != (pathKey{}) {
		c.checkStall()
		if l := c.watch.path.Login; c.p.isMultipath(l) || c.p.mayBeMultipath(l) {
			interval = min(interval, multipathPingInterval)
		}
	}
	now := sinceEpoch()
	if since := c.out.since.Load(); since != 0 {
		if now-since > int64(cfg.SendTimeout) {
			c.kill(&c.p.counters.sendTimeouts, fmt.Errorf("portal: the initiator has not read any data for %v", cfg.SendTimeout))
		}
		return
	}
	if interval == 0 {
		return
	}
	last := c.in.last.Load()
	silent := false
	c.r.locked("keeper", func() {
		switch {
		case c.engine.Pinging():
			silent = now-max(last, c.pinged) >= int64(cfg.PingTimeout)
		case now-last >= int64(interval):
			c.engine.Ping()
			c.pinged = now
		}
	})
	if silent {
		c.kill(&c.p.counters.pingTimeouts, fmt.Errorf("portal: the initiator has not responded to a ping for %v", cfg.PingTimeout))
	}
}

// kill closes the connection after the timeout why. It counts the connection only once, because the keeper may check
// again before the reader has noticed.
func (c *conn) kill(count *atomic.Uint64, why error) {
	if c.why.CompareAndSwap(nil, &why) {
		count.Add(1)
	}
	_ = c.nc.Close()
}
