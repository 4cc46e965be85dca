package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Thresholds for slow disks. A disk is compared with the others in its pool, because normal latency depends on the type
// of disk. A slow disk raises an alarm, but only an outlier is avoided: if all are slow, there is no better place.
const (
	// slowFloor is the median below which a disk is never slow, however fast the others are.
	slowFloor = 50 * time.Millisecond
	// slowCeiling is the median above which a disk is slow, however slow the others are.
	slowCeiling = 400 * time.Millisecond
	// slowFactor is the multiple of the other disks' median above which a disk is slow.
	slowFactor = 10
	// slowChecks is the number of consecutive checks that must find a disk slow.
	slowChecks = 3
	// healthyChecks is the number of consecutive checks after which a disk is no longer slow. Their median must be at most
	// half the limit, or within the limit and slowFactor times lower than it was.
	healthyChecks = 30
	// stalledMax is the stall or the median at which a disk counts as slow immediately.
	stalledMax = 2 * time.Second
	// outlierFactor is the multiple of the other slow disks' delay above which a slow disk is an outlier.
	outlierFactor = 4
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
	Oldest   time.Duration // of the writes in flight, including those in the background
	UsageAge time.Duration
}

// Slowness tracks whether a disk is slow. The zero value is the state before the first check.
type Slowness struct {
	// Why is the reason why the disk is slow, or empty if it is not.
	Why string
	bad int // consecutive checks that found it slow
	out int // consecutive checks that found it healthy
	// delay is the median or stall of the last check that found the disk slow. It is 0 once the disk is healthy.
	delay time.Duration
	apart int // consecutive checks in which the delay was far above that of the other disks
}

// Slow reports whether the disk is slow.
func (s *Slowness) Slow() bool { return s.Why != "" }

// Outlier reports whether leaders and new peers should be kept off the disk, because most others are much faster.
func (s *Slowness) Outlier() bool { return s.Slow() && s.apart >= slowChecks }

// CheckDisks checks the disks of the chunkservers that are up. of returns the state of each. It must be called about
// once a second.
func CheckDisks(c *Cluster, of func(layout.ChunkserverID) *Slowness) {
	pools := map[string][]*Slowness{}
	for id, normal := range normalLatency(c) {
		srv, s := c.Servers[id], of(id)
		s.check(srv.Disk, normal)
		pools[srv.Pool] = append(pools[srv.Pool], s)
	}
	for _, all := range pools {
		slices.SortFunc(all, func(a, b *Slowness) int { return cmp.Compare(a.delay, b.delay) })
		for i, s := range all {
			if len(all) > 1 && s.delay > outlierFactor*all[medianOfOthers(len(all), i)].delay {
				s.apart++
			} else {
				s.apart = 0
			}
		}
	}
}

// medianOfOthers returns the index of the median of n sorted values without the i-th, the lower one for an even count.
func medianOfOthers(n, i int) int {
	middle := (n - 2) / 2
	if middle >= i {
		middle++
	}
	return middle
}

// check compares a disk with the normal latency. A disk without writes counts as healthy, because the next writes will
// reveal any slowness.
func (s *Slowness) check(d Disk, normal time.Duration) {
	limit := min(max(slowFloor, slowFactor*normal), slowCeiling)
	switch {
	case d.Stalled >= stalledMax:
		s.bad = slowChecks
		s.out = 0
		s.delay = d.Stalled
		s.Why = fmt.Sprintf("it has not responded for %v", d.Stalled.Round(100*time.Millisecond))
		return
	case d.Syncs > 0 && d.SyncP50 > limit:
		s.bad++
		s.out = 0
		s.delay = d.SyncP50
	case d.Syncs > 0 && d.SyncP50 > max(limit/2, s.delay/slowFactor):
		s.bad, s.out = 0, 0
	default:
		s.bad = 0
		s.out++
	}
	switch {
	case s.bad >= slowChecks, s.bad > 0 && d.SyncP50 >= stalledMax:
		s.Why = slowSyncs(d, normal)
	case s.out >= healthyChecks:
		s.Why = ""
	}
	if s.bad == 0 && !s.Slow() {
		s.delay = 0
	}
}

// slowSyncs describes the log syncs of a slow disk, and the latencies that are known to be much lower.
func slowSyncs(d Disk, normal time.Duration) string {
	var lower []string
	if normal > 0 && normal != d.Usual && normal <= d.SyncP50/2 {
		lower = append(lower, fmt.Sprintf("%v on other disks", normal.Round(10*time.Microsecond)))
	}
	if d.Usual > 0 && d.Usual <= d.SyncP50/2 {
		lower = append(lower, fmt.Sprintf("usually %v on this one", d.Usual.Round(10*time.Microsecond)))
	}
	text := fmt.Sprintf("a log sync takes %v", d.SyncP50.Round(time.Millisecond))
	if len(lower) > 0 {
		text += ", compared with " + strings.Join(lower, " and ")
	}
	return text
}

// normalLatency returns the normal latency for each chunkserver that is up: the median of the other chunkservers in its
// pool that are writing or, if there are none, its own usual latency.
func normalLatency(c *Cluster) map[layout.ChunkserverID]time.Duration {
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
			if len(all) == 1 {
				out[s.ID] = s.Disk.Usual
			} else {
				out[s.ID] = all[medianOfOthers(len(all), i)].Disk.SyncP50
			}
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
	better := func(a, b *Server) bool {
		if a.leads() != b.leads() {
			return a.leads()
		}
		return leads[a.ID] < leads[b.ID]
	}

	out := map[layout.CopysetID]layout.PeerID{}
	for _, s := range c.Copysets {
		from := c.Servers[s.LeaderOn]
		mustLeave := from != nil && (from.Slow || from.Avoided || from.Maintenance)
		if s.Leader == nil || !mustLeave {
			continue
		}
		var best Member
		for _, m := range s.Leader.Members {
			to := c.Servers[m.Chunkserver]
			if to == nil || !ready(c, s, m) {
				continue
			}
			beatsAvoided := from.Avoided && !to.Avoided && to.DiskError == ""
			beatsMaintenance := from.Maintenance && to.leadsForMaintenance()
			if !to.leads() && !beatsAvoided && !beatsMaintenance {
				continue
			}
			if was := c.Servers[best.Chunkserver]; was == nil || better(to, was) {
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
