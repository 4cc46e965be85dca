package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits for slow disks. A disk is compared with the others of its pool: normal latencies depend on the kind of disk,
// and a load that slows all disks is no fault of one.
const (
	// slowFloor: a lower median is never slow, however quick the other disks are.
	slowFloor = 50 * time.Millisecond
	// slowFactor: a median is slow above this multiple of the others' median.
	slowFactor = 10
	// slowChecks is the number of looks in a row that must find a disk slow.
	slowChecks = 3
	// healthyChecks is the number of looks in a row, with a median of at most half of the limit, after which a disk is no
	// longer slow. The limit is the higher one of slowFloor and slowFactor.
	healthyChecks = 30
	// stalledMax: a disk whose answer is late by more is slow at once.
	stalledMax = 2 * time.Second
)

// Disk has the latencies of a disk, from the chunkserver's last heartbeat.
type Disk struct {
	// Syncs is the number of syncs of the raft log behind the medians of the last seconds.
	Syncs    uint64
	SyncP50  time.Duration
	SyncP99  time.Duration
	Usual    time.Duration // median of the last hours, 0 when not known
	Reads    uint64
	ReadP50  time.Duration
	ReadP99  time.Duration
	Stalled  time.Duration
	UsageAge time.Duration
}

// Slowness is the result of looks at a disk. The zero value is for a disk before the first look.
type Slowness struct {
	// Why is the reason why the disk is slow; empty: it is not.
	Why string
	bad int // looks in a row that found it slow
	out int // looks in a row that found it well
}

// Slow tells whether no copyset should have its leader on the disk.
func (s *Slowness) Slow() bool { return s.Why != "" }

// Check judges a disk by the normal latency. It is called about once a second, while the chunkserver is up. A disk
// without writes counts as not slow, because the next writes will show it.
func (s *Slowness) Check(d Disk, normal time.Duration) {
	limit := max(slowFloor, slowFactor*normal)
	switch {
	case d.Stalled >= stalledMax:
		s.bad, s.out = slowChecks, 0
		s.Why = fmt.Sprintf("it has not answered for %v", d.Stalled.Round(100*time.Millisecond))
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
		s.Why = fmt.Sprintf("a sync of its log takes %v, that of others %v%s", d.SyncP50.Round(time.Millisecond),
			normal.Round(10*time.Microsecond), usual(d.Usual))
	case s.out >= healthyChecks:
		s.Why = ""
	}
}

func usual(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return fmt.Sprintf(", its own usually %v", d.Round(10*time.Microsecond))
}

// NormalLatency returns the normal latency for each chunkserver that is up: the median of the other ones of its pool that write, or
// its own usual latency when there is none.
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
			middle := (len(all) - 2) / 2 // of the others: the lower one of two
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

// EvacuateLeaders returns new leaders for the copysets that are led on slow disks or on shunned chunkservers. Of the voters that can take
// over at once each copyset gets one on the chunkserver with the fewest leaders. A slow or draining chunkserver is better than a
// shunned one. Without a better voter the leader stays.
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
		if s.Leader == nil || from == nil || !from.Slow && !from.Avoided {
			continue
		}
		var best Member
		for _, m := range s.Leader.Members {
			to := c.Servers[m.Chunkserver]
			if to == nil || !ready(c, s, m) || !to.leads() && (!from.Avoided || to.Avoided || to.DiskError != "") {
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
