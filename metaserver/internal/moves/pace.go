package moves

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/cut"
)

const (
	// A round is short if it takes less than roundShort, or copies at most roundSmall bytes.
	roundShort = 200 * time.Millisecond
	roundSmall = 256 << 10
	// roundFinal is the length below which rounds stop keeping to the backup share, whose pauses take up to 0.95 s each.
	roundFinal = 3 * time.Second
	// roundLong is the length from which a single round that has not shrunk slows the hosts. Shorter ones vary too much.
	roundLong = 2 * time.Second
	// quickSwitches is the number of switches that are tried within cut.SwitchQuick.
	quickSwitches = 4
)

// pace decides when a move tries to switch, and when it slows the hosts.
type pace struct {
	// caughtUp is set if the next round should be the last.
	caughtUp bool
	// final is set if the next round should not pause for hosts. With pauses it could never be short, however much
	// they are slowed.
	final bool
	// bytes is the size that a round must undercut, or 0. behind counts the rounds in a row that have not. A comparison
	// with the last round would take mere variation for progress.
	bytes  uint64
	behind int
	// switches counts the switches that were too slow, and slowedAt is that count at the last change of the limit.
	switches, slowedAt int
}

// round takes the size and the duration of a round, and returns the limit for the hosts.
func (p *pace) round(bytes uint64, took time.Duration, limit qos.Limit) qos.Limit {
	shrunk := p.bytes == 0 || bytes <= p.bytes/4*3
	p.caughtUp = took < roundShort || bytes <= roundSmall
	p.final = took < roundFinal
	p.behind++
	switch {
	case p.caughtUp:
		p.bytes, p.behind = 0, 0
	case shrunk:
		p.bytes, p.behind = bytes, 0
	}
	outrun := p.behind > 1 || p.behind > 0 && took >= roundLong
	if !outrun && (p.switches < p.slowedAt+2 || bytes <= roundSmall) {
		return limit
	}
	p.bytes, p.behind = 0, 0 // the next round still has the writes from before the limit
	p.slowedAt = p.switches
	lower := limit.Halved(uint64(float64(bytes) / max(took, time.Millisecond).Seconds()))
	p.caughtUp = lower == limit // nothing else would help
	return lower
}

// pauseMax returns how long the next switch may take.
func (p *pace) pauseMax() time.Duration {
	if p.switches < quickSwitches {
		return cut.SwitchQuick
	}
	return requestMax
}
