package gateway

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// isolationEvery is how often the gateway checks whether it is isolated.
	isolationEvery = 250 * time.Millisecond
	// readmitAfter is how long the links must work before hosts may return early. Linux has failed over by then.
	readmitAfter = 6 * time.Second
	// uninformedAfter is the time without a reply to a heartbeat after which the gateway may have missed a takeover.
	uninformedAfter = 3 * heartbeatInterval
)

// isolation is the state of a gateway that cannot serve: see DESIGN.md, A gateway that cannot serve.
type isolation struct {
	// avoided means that a command has waited, and that ALUA directs hosts to other gateways.
	avoided bool
	// failedAt is when a command last waited too long, or most links were late or down.
	failedAt time.Time
}

// watchIsolation sends multipath hosts away while the gateway is isolated, until ctx ends.
func (g *Gateway) watchIsolation(ctx context.Context) error {
	var state isolation
	for {
		if err := wait.Sleep(ctx, isolationEvery); err != nil {
			return err
		}
		if p := g.portal.Load(); p != nil && g.handing.TryLock() {
			g.checkIsolation(&state, p)
			g.handing.Unlock()
		}
	}
}

func (g *Gateway) checkIsolation(state *isolation, p *portal.Portal) {
	if p.HasSlowCommand() {
		g.router.TestLinks()
	}
	quality := g.serviceQuality()
	if quality == linkquality.Good {
		if state.avoided {
			g.log.Info("the gateway can serve again")
			g.registry.SetIsolated(0)
			p.ForgetEvictions()
			state.avoided = false
		}
		return
	}

	// Once all links work again, commands wait for something else, such as a slow disk or a full link.
	waiting := (quality >= linkquality.Late || g.router.HasLateLink()) && p.EvictWaiting()
	if waiting && !state.avoided {
		g.log.Warn("the gateway cannot reach most chunkservers, or a metaserver that it needs: ALUA directs hosts to other gateways")
		g.registry.SetIsolated(uint16(g.registration.GetTpgt()))
		state.avoided = true
	}
	if waiting || quality >= linkquality.Late {
		state.failedAt = time.Now()
	} else if time.Since(state.failedAt) >= readmitAfter {
		p.Readmit()
	}
}

// serviceQuality is the quality of the links to the chunkservers, or a worse one while the gateway is outdated.
func (g *Gateway) serviceQuality() linkquality.Level {
	quality := g.router.Isolation()
	if last := g.lastReply.Load(); last == nil || time.Since(*last) > uninformedAfter {
		quality = g.router.UninformedIsolation()
	}
	switch outdated, waiting := g.volumes.Outdated(); {
	case waiting && !g.isApplying(): // new exports end the wait, and may lack the paths of this gateway's hosts
		return linkquality.Down
	case outdated:
		return max(quality, linkquality.Recovering)
	}
	return quality
}

// isApplying reports whether a message of the metaserver is being applied.
func (g *Gateway) isApplying() bool {
	if !g.mu.TryLock() {
		return true
	}
	g.mu.Unlock()
	return false
}
