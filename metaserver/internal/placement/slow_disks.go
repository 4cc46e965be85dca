package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Thresholds for slow disks. A disk is compared with the others in its pool, because normal latency depends on the type
// of disk, and a load that slows all disks is not the fault of any one.
const (
	// slowFloor is the median below which a disk is never slow, however fast the others are.
	slowFloor = 50 * time.Millisecond
	// slowFactor is the multiple of the other disks' median above which a disk is slow.
	slowFactor = 10
	// slowChecks is the number of consecutive checks that must find a disk slow.
	slowChecks = 3
	// healthyChecks is the number of consecutive checks with a median of at most half the limit after which a disk is
	// no longer slow. The limit is the higher of those from slowFloor and slowFactor.
	healthyChecks = 30
	// stalledMax is the stall after which a disk counts as slow immediately.
	stalledMax = 2 * time.Second
)

// Disk holds the latencies of a disk, from the chunkserver's last heartbeat.
type Disk struct {
	// Syncs is the number of raft log syncs in the last few seconds, from which the percentiles are computed.
	Syncs    uint64
	SyncP50  time.Duration
	SyncP99  time.Duration
	Usual    time.Duration // median of the last few hours, 0 if unknown
	Reads    uint64
	ReadP50  time.Duration
	ReadP99  time.Duration
	Stalled  time.Duration
	UsageAge time.Duration
}

// Slowness tracks whether a disk is slow. The zero value is the state before the first check.
type Slowness struct {
	// Why is the reason why the disk is slow, or empty if it is not.
	Why string
	bad int // consecutive checks that found it slow
	out int // consecutive checks that found it healthy
}

// Slow reports whether leaders should be kept off the disk.
func (s *Slowness) Slow() bool { return s.Why != "" }

// Check compares a disk with the normal latency. It must be called about once a second while the chunkserver is up. A
// disk without writes counts as healthy, because the next writes will reveal any slowness.
func (s *Slowness) Check(d Disk, normal time.Duration) {
	limit := max(slowFloor, slowFactor*normal)
	switch {
	case d.Stalled >= stalledMax:
		s.bad, s.out = slowChecks, 0
		s.Why = fmt.Sprintf("it has not responded for %v", d.Stalled.Round(100*time.Millisecond))
		return
	case d.Syncs > 0 && d.SyncP50 > limit:
		s.bad, s.out = s.bad+1, 0
	case d.Syncs > 0 && d.SyncP50 > limit/2:
		s.bad, s.out = 0, 0
	default:
		s.bad, s.out = 0, s.out+1
	}
	switch {
	case s.bad >= slowChecks:
		s.Why = fmt.Sprintf("a log sync takes %v, compared with %v on other disks%s", d.SyncP50.Round(time.Millisecond),
			normal.Round(10*time.Microsecond), usual(d.Usual))
	case s.out >= healthyChecks:
		s.Why = ""
	}
}

func usual(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return fmt.Sprintf(" and usually %v on this one", d.Round(10*time.Microsecond))
}

// NormalLatency returns the normal latency for each chunkserver that is up: the median of the other chunkservers in its
// pool that are writing or, if there are none, its own usual latency.
func NormalLatency(c *Cluster) map[layout.ChunkserverID]time.Duration {
	pools := map[string][]*Server{}
	out := map[layout.ChunkserverID]time.Duration{}
	for _, s := range c.Servers {
		if s.Up && s.Disk.Syncs > 0 {
			pools[s.Pool] = append(pools[s.Pool], s)
		} else if s.Up {
			out[s.ID] = s.Disk.Usual
		}
	}
	for _, all := range pools {
		slices.SortFunc(all, func(a, b *Server) int {
			return cmp.Or(cmp.Compare(a.Disk.SyncP50, b.Disk.SyncP50), cmp.Compare(a.ID, b.ID))
		})
		for i, s := range all {
			middle := (len(all) - 2) / 2 // median of the others; the lower one for an even count
			switch {
			case len(all) == 1:
				out[s.ID] = s.Disk.Usual
				continue
			case middle >= i:
				middle++
			}
			out[s.ID] = all[middle].Disk.SyncP50
		}
	}
	return out
}

// EvacuateLeaders returns new leaders for the copysets whose leader is on a slow, avoided or maintained chunkserver. Among
// the voters that can take over immediately, it picks the one on the chunkserver with the fewest leaders. A slow or
// draining chunkserver is preferred to an avoided one. If there is no better voter, the leader stays.
func EvacuateLeaders(c *Cluster) map[layout.CopysetID]layout.PeerID {
	leads := map[layout.ChunkserverID]int{}
	for _, s := range c.Copysets {
		if s.Leader != nil {
			leads[s.LeaderOn]++
		}
	}
	out := map[layout.CopysetID]layout.PeerID{}
	for _, s := range c.Copysets {
		from := c.Servers[s.LeaderOn]
		if s.Leader == nil || from == nil || !from.Slow && !from.Avoided && !from.Maintenance {
			continue
		}
		var best Member
		for _, m := range s.Leader.Members {
			to := c.Servers[m.Chunkserver]
			if to == nil || !ready(c, s, m) {
				continue
			}
			if !to.leads() && (!from.Avoided || to.Avoided || to.DiskError != "") && (!from.Maintenance || !to.leadsForMaintenance()) {
				continue
			}
			if was := c.Servers[best.Chunkserver]; was == nil || to.leads() && !was.leads() || to.leads() == was.leads() && leads[to.ID] < leads[was.ID] {
				best = m
			}
		}
		if best.ID != 0 {
			out[s.Record.ID] = best.ID
			leads[best.Chunkserver]++
		}
	}
	return out
}
