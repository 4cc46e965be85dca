package chunkserver

import (
	"context"
	"math"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
)

const (
	// imageFactor throttles raft snapshots under host load: after each part, all transfers pause for this multiple of
	// the time that the part took.
	imageFactor = 9
	// degradedFactor multiplies Images.RateMin for a copyset that is missing a replica.
	degradedFactor = 4
	// logFactor lifts the throttle while the log exceeds this multiple of Config.LogBytes, because a transfer prevents
	// log truncation.
	logFactor = 2
)

// imagePace throttles incoming and outgoing raft snapshots in favor of host requests. It implements peernet.Pace.
type imagePace struct {
	p        *parts
	cfg      *Config
	throttle *throttle.Throttle
}

func newImagePace(p *parts, cfg *Config) *imagePace {
	return &imagePace{p: p, cfg: cfg, throttle: throttle.New(imageFactor)}
}

// RateMin implements peernet.Pace.
func (i *imagePace) RateMin(lacking bool) uint64 {
	rate := uint64(i.cfg.Images.RateMin)
	switch {
	case i.p.log.Bytes() > logFactor*i.cfg.LogBytes:
		return math.MaxInt64
	case lacking:
		return degradedFactor * rate
	}
	return rate
}

// Pause implements peernet.Pace.
func (i *imagePace) Pause(ctx context.Context, bytes int, took time.Duration, rateMin uint64) {
	if rateMin == 0 { // the sender runs an older release
		rateMin = uint64(i.cfg.Images.RateMin)
	}
	most := throttle.TransferTime(int64(bytes), int64(min(rateMin, math.MaxInt64))) - took
	wait := i.throttle.Pause(time.Now(), took, most, scrubDisk{i.p}.Requests())
	if wait <= 0 {
		return
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
