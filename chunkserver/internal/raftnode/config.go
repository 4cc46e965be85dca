package raftnode

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Config holds the timings and limits of the nodes.
type Config struct {
	// Workers is the number of goroutines that drive the nodes, at least 1.
	Workers int
	// Tick is the raft tick interval. A follower campaigns after at least ElectionTicks ticks without a leader. A
	// leader sends heartbeats every HeartbeatTicks.
	Tick                          time.Duration
	ElectionTicks, HeartbeatTicks int
	// QuietTicks is the number of idle ticks after which a group may quiesce, at least ElectionTicks. 0 disables
	// quiescing.
	QuietTicks int
	// DriftPercent is the maximum difference in clock rate between two chunkservers. The read lease is shortened by it.
	DriftPercent int
	// TrustClock declares that the clock never stands still while time passes, so that the lease alone permits a read.
	// Otherwise a quorum confirms each read (readquorum.go).
	TrustClock bool
	// MessageBytes limits the entries in one MsgApp. InflightMessages and InflightBytes limit those in flight to one
	// peer.
	MessageBytes     uint64
	InflightMessages int
	InflightBytes    uint64
	// ProposalsMax and ProposalBytesMax limit the pending proposals of one group, and TotalBytesMax those of all
	// groups. A proposal over a limit gets Busy.
	ProposalsMax     int
	ProposalBytesMax int64
	TotalBytesMax    int64
	// Appended receives the payload and the duration of each append of commands on a voting follower, which hosts may
	// wait for. It must not block, and may be nil.
	Appended func(bytes int64, took time.Duration)
	// Pace throttles the reading of a whole replica, or of a long log. It is called before each reading, and returns the
	// function that pauses after each part of it. degraded is set if the copyset is missing a replica. Nil disables throttling.
	Pace PaceFunc
	// Wall returns the time since an instant that all chunkservers share. Nil means the clock of the leases.
	Wall func() time.Duration
	// Link returns the quality of the link to another chunkserver (links.go). It must not block. Nil means that all are good.
	Link func(layout.ChunkserverID) linkquality.Level
	// Takeovers is called when a copyset with two replicas has something to report that takeovers depend on: its leader or its
	// membership has changed, or it has stopped. It must not block, and may be nil.
	Takeovers func()
}

// PaceFunc is the type of Config.Pace.
type PaceFunc = func(degraded bool) func(ctx context.Context, bytes int, took time.Duration)

// workersMax limits the default number of workers. Three saturate the disk's log writer, and each further one would
// only make the batches of messages smaller.
const workersMax = 3

// Default returns the configuration for production.
func Default() Config {
	return Config{
		Workers: min(runtime.GOMAXPROCS(0), workersMax),
		Tick:    100 * time.Millisecond, ElectionTicks: 8, HeartbeatTicks: 2, QuietTicks: 100, DriftPercent: 10,
		MessageBytes: 1 << 20, InflightMessages: 1024, InflightBytes: 32 << 20,
		ProposalsMax: 4096, ProposalBytesMax: 64 << 20, TotalBytesMax: 256 << 20,
	}
}

// Validate returns an error for the first field that is out of range.
func (c *Config) Validate() error {
	switch {
	case c.Workers < 1:
		return fmt.Errorf("raftnode: %d workers", c.Workers)
	case c.Tick <= 0 || c.HeartbeatTicks < 1 || c.ElectionTicks < 3 || c.ElectionTicks <= 2*c.HeartbeatTicks:
		return fmt.Errorf("raftnode: tick %v, election %d, heartbeat %d", c.Tick, c.ElectionTicks, c.HeartbeatTicks)
	case c.QuietTicks != 0 && c.QuietTicks < c.ElectionTicks:
		return fmt.Errorf("raftnode: quiesce delay of %d ticks is less than the election timeout of %d", c.QuietTicks, c.ElectionTicks)
	case c.DriftPercent < 0 || c.DriftPercent > 50:
		return fmt.Errorf("raftnode: drift %d%%", c.DriftPercent)
	case c.InflightMessages < 1 || c.MessageBytes < 1 || c.InflightBytes < c.MessageBytes:
		return fmt.Errorf("raftnode: %d messages of %d bytes in flight, %d bytes at most", c.InflightMessages, c.MessageBytes, c.InflightBytes)
	case c.ProposalsMax < 1 || c.ProposalBytesMax < 1 || c.TotalBytesMax < 1:
		return fmt.Errorf("raftnode: %d proposals, %d bytes of a group, %d of all groups at most", c.ProposalsMax, c.ProposalBytesMax, c.TotalBytesMax)
	}
	return nil
}

// electionTimeout returns the shortest time for which a follower waits for its leader.
func (c *Config) electionTimeout() time.Duration { return time.Duration(c.ElectionTicks) * c.Tick }

// leaseLength returns how long a lease lasts from the stamp that a quorum has acknowledged.
func (c *Config) leaseLength() time.Duration {
	return lease.Length(c.Tick, c.ElectionTicks, c.DriftPercent)
}
