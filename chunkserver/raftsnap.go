package chunkserver

import (
	"context"
	"math"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/peernet"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

const (
	// degradedFactor multiplies Images.RateMin for a copyset that is missing a replica.
	degradedFactor = 4
	// logFactor lifts the throttle while the log exceeds this multiple of Config.LogBytes, because a transfer prevents
	// log truncation. Entries that the disk can afford to retain do not count.
	logFactor = 2
)

// imagePace throttles incoming and outgoing raft snapshots by the latency of hosts. It implements peernet.Pace and
// chunkrpc.Observer.
type imagePace struct {
	p       *parts
	cfg     *Config
	control throttle.Controller
	// load is for workers, which pace themselves.
	load hostLoad
}

// RateMin implements peernet.Pace.
func (i *imagePace) RateMin(lacking bool) uint64 {
	rate := uint64(i.cfg.Images.RateMin)
	switch {
	case i.p.log.Bytes()-i.p.host.RetainedBytes() > logFactor*i.cfg.LogBytes:
		return math.MaxInt64
	case lacking:
		return degradedFactor * rate
	}
	return rate
}

// Begin implements peernet.Pace.
func (i *imagePace) Begin() peernet.Pause {
	var transfer throttle.Transfer
	return func(ctx context.Context, bytes int, took time.Duration, rateMin uint64) bool {
		rest, short := i.control.Pause(&transfer, time.Now(), took, throttle.TransferTime(int64(bytes), int64(min(rateMin, math.MaxInt64))))
		if rest > 0 {
			_ = wait.Sleep(ctx, rest)
		}
		return short
	}
}

// beginCheck throttles the reading of a replica like a raft snapshot. It implements multiraft.Config.Pace.
func (i *imagePace) beginCheck(degraded bool) func(context.Context, int, time.Duration) {
	pause := i.Begin()
	return func(ctx context.Context, bytes int, took time.Duration) { pause(ctx, bytes, took, i.RateMin(degraded)) }
}

// Timings implements chunkrpc.Observer.
func (i *imagePace) Timings(timings []chunkwire.Timing) {
	now := time.Now()
	for _, t := range timings {
		class := throttle.SmallRead
		switch {
		case t.Write && t.Large:
			class = throttle.LargeWrite
		case t.Write:
			class = throttle.SmallWrite
		case t.Large:
			class = throttle.LargeRead
		}
		i.control.Observe(now, class, now.Add(-t.Age), t.Took)
	}
	i.load.add(now, len(timings))
}

// appended records the latency of a follower's append.
func (i *imagePace) appended(bytes int64, took time.Duration) {
	now := time.Now()
	class := throttle.SmallAppend
	if bytes >= chunkwire.LargeMin {
		class = throttle.LargeAppend
	}
	i.control.Observe(now, class, now.Add(-took), took)
}

// stepped hurries the heartbeats after a raft snapshot or a step of a takeover, so that the metaserver orders the next step soon.
func (p *parts) stepped() {
	if b := p.beats.Load(); b != nil {
		b.Stepped()
	}
}
