package topology

import (
	"context"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// checkBits is the part of a check's number that counts within a term. The election revision is above it.
	checkBits = 24
	checkPoll = 20 * time.Millisecond
)

// ReservedOrder is as metav1.ReservedSpaceOrder. The caller must not modify Sizes.
type ReservedOrder struct {
	Sum                   uint64
	Sizes                 map[uint64]uint64
	Shared, Absent, Check uint64
}

// ReservedReport is as metav1.ReservedSpaceReport.
type ReservedReport struct{ Sum, Checked, Missing uint64 }

// reservedSpace has the size of the reserved volumes in each copyset. The Writer's lock guards it.
type reservedSpace struct {
	// in may name copysets that restored metadata has yet to adopt.
	in     map[layout.CopysetID]map[layout.VolumeID]uint64
	checks uint64
}

// diskReserve is the exchange with one disk about its reserved space.
type diskReserve struct {
	// sizes is the disk's list, or nil if it has to be built again. sum identifies it.
	sizes map[uint64]uint64
	sum   uint64
	asked uint64
	said  ReservedReport
}

// Reserve replaces the sizes that a volume's copy has reserved in copysets. The disks learn of it with their next heartbeat.
func (t *Topology) Reserve(volume layout.VolumeID, old, sizes map[layout.CopysetID]uint64) {
	t.w.Lock()
	defer t.w.Unlock()
	if t.reserved.in == nil {
		t.reserved.in = map[layout.CopysetID]map[layout.VolumeID]uint64{}
	}
	for id := range old {
		delete(t.reserved.in[id], volume)
		if len(t.reserved.in[id]) == 0 {
			delete(t.reserved.in, id)
		}
		t.Copysets.reservedChanged(id)
	}
	for id, size := range sizes {
		if t.reserved.in[id] == nil {
			t.reserved.in[id] = map[layout.VolumeID]uint64{}
		}
		t.reserved.in[id][volume] = size
		t.Copysets.reservedChanged(id)
	}
}

// reservedChanged outdates what follows from a copyset's reserved volumes and from its members. The caller holds the lock.
func (cs *Copysets) reservedChanged(id layout.CopysetID) {
	c := cs.get(id)
	if c == nil {
		return
	}
	c.owed.Store(nil)
	for _, disk := range c.rec.Involved() {
		if s := cs.t.Chunkservers.get(disk); s != nil {
			s.reserve.sizes = nil
		}
	}
}

// own returns the bytes of a reserved volume's content that no version has.
func (c *copyset) own(volume layout.VolumeID) uint64 {
	return c.usage[volume] - min(c.kept[volume].Shared, c.usage[volume])
}

// owed returns placement.CopysetState.Owed. The caller holds the lock, at least for reading.
func (cs *Copysets) owed(c *copyset) uint64 {
	sizes := cs.t.reserved.in[c.rec.ID]
	if len(sizes) == 0 || c.usage == nil { // until a leader has reported, written volumes would count twice
		return 0
	}
	if cached := c.owed.Load(); cached != nil {
		return *cached
	}
	var sum uint64
	for volume, size := range sizes {
		sum += size - min(c.own(volume), size)
	}
	sum = layout.WithIndex(sum)
	c.owed.Store(&sum)
	return sum
}

// owedOn returns placement.Server.Owed. The caller holds the lock, at least for reading.
func (cs *Copysets) owedOn(s *server) (sum uint64) {
	if len(cs.t.reserved.in) == 0 {
		return 0
	}
	for id := range s.copysets {
		c := cs.get(id)
		if slices.ContainsFunc(c.rec.Peers, func(p placement.Peer) bool { return p.Chunkserver == s.rec.ID }) {
			sum += cs.owed(c)
		}
	}
	return sum
}

// owedBeside returns how much of a disk's free space other disks on its file system owe. The caller holds the lock.
func (ss *Chunkservers) owedBeside(s *server) uint64 {
	if len(ss.t.reserved.in) == 0 || s.space.FileSystem == 0 {
		return 0
	}
	var sum uint64
	for _, other := range ss.mu.servers {
		if other != s && other.space.FileSystem == s.space.FileSystem {
			owed := ss.t.Copysets.owedOn(other)
			sum += owed - min(other.space.Spare, owed)
		}
	}
	return s.loses(sum)
}

// withOwed returns the disks as they would be if all reserved volumes were fully written. The caller holds the lock, at least
// for reading, and must not modify the result.
func (ss *Chunkservers) withOwed() map[layout.ChunkserverID]*server {
	if len(ss.t.reserved.in) == 0 {
		return ss.mu.servers
	}
	out := map[layout.ChunkserverID]*server{}
	taken := map[uint64]uint64{} // by file system
	for id, s := range ss.mu.servers {
		owed := ss.t.Copysets.owedOn(s)
		spare := min(s.space.Spare, owed)
		written := new(*s)
		written.capacity -= min(ss.owedBeside(s), s.capacity)
		written.used += owed
		written.space.Content += owed
		written.space.Spare -= spare
		taken[s.space.FileSystem] += owed - spare
		out[id] = written
	}
	for _, s := range out {
		if s.space.FileSystem != 0 {
			s.space.FileSystemFree -= min(taken[s.space.FileSystem], s.space.FileSystemFree)
		}
	}
	return out
}

// reservedOrder takes a disk's report, and returns the order for it. The caller holds the lock.
func (ss *Chunkservers) reservedOrder(s *server, said ReservedReport) ReservedOrder {
	r := &s.reserve
	r.said = said
	if r.sizes == nil {
		r.sizes = ss.t.Copysets.reservedOn(s)
		r.sum = sumOf(r.sizes)
	}
	order := ReservedOrder{Sum: r.sum, Shared: ss.owedBeside(s), Absent: ss.t.Copysets.keptForAbsent(s), Check: r.asked}
	if said.Sum != r.sum {
		order.Sizes = r.sizes
	}
	return order
}

// reservedOn returns the size of each reserved volume on a disk. A replica that is leaving counts until it is deleted, because
// the disk counts its blocks.
func (cs *Copysets) reservedOn(s *server) map[uint64]uint64 {
	sizes := map[uint64]uint64{}
	for id := range s.copysets {
		for volume, size := range cs.t.reserved.in[id] {
			sizes[uint64(volume)] += size
		}
	}
	return sizes
}

func sumOf(sizes map[uint64]uint64) uint64 {
	if len(sizes) == 0 {
		return 0
	}
	var text []byte
	for _, volume := range slices.Sorted(maps.Keys(sizes)) {
		text = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(text, volume), sizes[volume])
	}
	h := fnv.New64a()
	_, _ = h.Write(text) // it never fails
	return max(h.Sum64(), 1)
}

// Own returns the bytes of a volume's content in each of some copysets that no version has. For a volume that is not reserved,
// that is all of its content.
func (t *Topology) Own(volume layout.VolumeID, in []layout.CopysetID) map[layout.CopysetID]uint64 {
	t.w.RLock()
	defer t.w.RUnlock()
	out := map[layout.CopysetID]uint64{}
	for _, id := range in {
		if c := t.Copysets.get(id); c != nil {
			out[id] = c.own(volume)
		}
	}
	return out
}

// ReservesVolumes returns Pool.ReserveVolumes.
func (t *Topology) ReservesVolumes(pool string) bool {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.Pools.mu.records[pool].ReserveVolumes
}

// ConfirmReserved asks the disks of some copysets whether they have all the space that they owe, and waits for those that work.
// It returns at once a disk that lacks space. Its Disk is 0 if none does.
func (t *Topology) ConfirmReserved(ctx context.Context, in []layout.CopysetID) (worst placement.Shortage, err error) {
	check := t.askDisks(in)
	err = wait.Until(ctx, checkPoll, func() (done bool, err error) {
		worst, done, err = t.answers(in, check)
		return done, err
	})
	return worst, err
}

// askDisks gives the disks of some copysets a new check, and returns its number.
func (t *Topology) askDisks(in []layout.CopysetID) uint64 {
	t.w.Lock()
	defer t.w.Unlock()
	t.reserved.checks++
	check := uint64(t.o.Revision)<<checkBits + t.reserved.checks
	for _, id := range in {
		for _, s := range t.Copysets.currentDisks(id) {
			s.reserve.asked = check
		}
	}
	return check
}

// answers returns a disk that has failed a check, and whether no further response matters.
func (t *Topology) answers(in []layout.CopysetID, check uint64) (short placement.Shortage, done bool, err error) {
	t.w.RLock()
	defer t.w.RUnlock()
	done = true
	for _, id := range in {
		disks := t.Copysets.currentDisks(id)
		working := 0
		for _, s := range disks {
			switch said := s.reserve.said; {
			case s.diskError != "":
				continue
			case !s.up && s.beat.IsZero() && t.young(t.o.Now()):
				done = false
			case s.up && said.Checked >= check && said.Missing > 0:
				return placement.Shortage{Disk: s.rec.ID, Need: said.Missing}, true, nil
			case !s.up || said.Checked < check && s.disk.Stalled > 0 && len(disks) > 2:
				if room, known := t.Copysets.room(s); known && room < 0 {
					return placement.Shortage{Disk: s.rec.ID, Need: uint64(-room)}, true, nil
				}
				continue
			case s.reserve.asked >= check && said.Checked < check: // one that was not asked has joined since, as a copy of the others
				done = false
			}
			working++
		}
		if working == 0 || 2*working < len(disks) {
			err = apierr.New(apierr.Precondition, "most disks of copyset %d are down or stalled, and so cannot confirm the reserved space: "+
				"see ashlar copyset show %[1]d", id)
			return short, true, err
		}
	}
	return short, done, nil
}

// currentDisks returns the disks of a copyset's voters, and that of a pair's absent replica. The caller holds the lock.
func (cs *Copysets) currentDisks(id layout.CopysetID) (disks []*server) {
	c := cs.get(id)
	if c == nil {
		return nil
	}
	for _, p := range c.rec.Peers {
		if s := cs.t.Chunkservers.get(p.Chunkserver); s != nil && (p.Role == placement.Voter || c.returning(p)) {
			disks = append(disks, s)
		}
	}
	return disks
}
