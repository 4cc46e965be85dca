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

// keeper handles the events of a session that no PDU causes: posted requests and the passing of time.
type keeper struct {
	r      *runner
	kick   chan struct{} // cap 1: there is something in posted
	over   chan struct{} // closed when the session has ended
	kept   chan struct{} // closed when the keeper has returned
	dropBy time.Time     // when a session that was dropped is ended; zero if it was not; guarded by runner.mu
}

// keepTick is how often the keeper looks at the clock; timeouts are late by as much.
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
	end, memory, gone, news := k.r.posted.close, k.r.posted.memory, k.r.posted.gone, k.r.posted.news
	k.r.posted.memory, k.r.posted.gone, k.r.posted.news = false, nil, nil
	k.r.posted.Unlock()
	var conns []*conn
	k.r.locked("keeper", func() {
		k.r.abortUnits()
		for _, lun := range gone {
			k.r.engine.RemoveUnit(lun)
		}
		if memory {
			k.r.engine.Memory()
		}
		if news != nil && end == nil {
			k.r.engine.Report(*news, sense.AttentionLUNsChanged)
		}
		switch {
		case end == nil:
		case told(end):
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

// dropGrace is the time that an initiator has to read the message that its session is dropped.
const dropGrace = time.Second

// told reports whether the initiator is told that its session is dropped for the reason why. An end that others
// wait for is not announced.
func told(why error) bool {
	return errors.Is(why, errClosing) || errors.Is(why, target.ErrDenied) || errors.Is(why, target.ErrRemoved) ||
		errors.Is(why, target.ErrReset)
}

// checkTime checks the session's connections, and ends a dropped session after dropGrace.
func (k *keeper) checkTime() {
	var conns []*conn
	late := false
	k.r.locked("keeper", func() {
		conns = slices.Clone(k.r.conns)
		if late = !k.dropBy.IsZero() && time.Now().After(k.dropBy); late {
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

// checkTime pings a silent initiator, and drops one that does not answer or does not take its data. While a write
// waits for the initiator to take bytes, silence is no sign: only SendTimeout counts.
func (c *conn) checkTime() {
	cfg, now := &c.p.cfg, sinceEpoch()
	if since := c.out.since.Load(); since != 0 {
		if now-since > int64(cfg.SendTimeout) {
			c.kill(&c.p.counters.sendTimeouts, fmt.Errorf("portal: the initiator has taken no data for %v", cfg.SendTimeout))
		}
		return
	}
	if cfg.PingInterval == 0 {
		return
	}
	last := c.in.last.Load()
	silent := false
	c.r.locked("keeper", func() {
		switch {
		case c.engine.Pinging():
			silent = now-max(last, c.pinged) >= int64(cfg.PingTimeout)
		case now-last >= int64(cfg.PingInterval):
			c.engine.Ping()
			c.pinged = now
		}
	})
	if silent {
		c.kill(&c.p.counters.pingTimeouts, fmt.Errorf("portal: the initiator has not answered a ping for %v", cfg.PingTimeout))
	}
}

// kill ends the connection for the reason why and counts it once: the keeper may check again before the reader has
// noticed.
func (c *conn) kill(count *atomic.Uint64, why error) {
	if c.why.CompareAndSwap(nil, &why) {
		count.Add(1)
	}
	_ = c.nc.Close()
}
