package topology

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Limits of the messages from nodes.
const (
	// chunkserversMax bounds the chunkservers of a cluster.
	chunkserversMax = layout.ChunkserversMax
	// nameMax bounds names of pools, zones and servers, versions and addresses, in bytes.
	nameMax = 255
	// reportsMax bounds the copysets of one heartbeat.
	reportsMax = 20000
	// errorMax bounds the stored text of an error, in bytes.
	errorMax = 1024
)

// ChunkserverRecord is the record of a chunkserver in etcd.
type ChunkserverRecord struct {
	ID           layout.ChunkserverID `json:"id"`
	UUID         [16]byte             `json:"uuid"`
	Address      string               `json:"address"`
	AdminAddress string               `json:"admin_address,omitempty"`
	Pool         string               `json:"pool"`
	Zone         string               `json:"zone"`
	Server       string               `json:"server"`
	Capacity     uint64               `json:"capacity"`
	Draining     bool                 `json:"draining,omitempty"`
	// DrainCopysets and DrainUnixMs are the number of copysets and the time at the start of the drain, or 0 if unknown.
	DrainCopysets int   `json:"drain_copysets,omitempty"`
	DrainUnixMs   int64 `json:"drain_unix_ms,omitempty"`
	// Generation is a lower bound of the data directory's generation; see DirReport.
	Generation uint64 `json:"generation,omitempty"`
	// RemoveAfterDrain means that the chunkserver becomes Removing once it may stop for good.
	RemoveAfterDrain bool `json:"remove_after_drain,omitempty"`
	// Removing means that the chunkserver is removed once it is drained and down.
	Removing bool `json:"removing,omitempty"`
	// Erase means that the drive is erased at the end of the removal; see disk_erasure.go. It is set from level.Safeguards on.
	Erase bool `json:"erase,omitempty"`
	// Orphaned means that the chunkserver is Removing because its machine was removed.
	Orphaned bool `json:"orphaned,omitempty"`
	// Location is nil until the chunkserver has reported it.
	Location *blockdev.Location `json:"location,omitempty"`
	// DiskUUID is that in the superblock or LUKS header of a disk that ashlar mounts, or empty until a disk agent has reported it.
	DiskUUID string `json:"disk_uuid,omitempty"`
}

// BeingRemoved reports whether the chunkserver will be removed without a further command.
func (r ChunkserverRecord) BeingRemoved() bool { return r.Removing || r.RemoveAfterDrain }

// generationStep is how far the generation advances before a chunkserver's record is stored again. A metaserver that
// has just become active knows only the stored value.
const generationStep = 10

// server is the in-memory state of a chunkserver.
type server struct {
	rec *ChunkserverRecord
	// copysets are those of which the chunkserver has a replica, is getting one, or should delete one.
	copysets map[layout.CopysetID]struct{}
	// beat is the time of the last heartbeat, or zero if there was none in this term. wall is the same by the wall
	// clock, for display.
	beat, wall     time.Time
	up             bool
	version        string
	level          level.Level // 0 until reported in this term
	capacity, used uint64
	diskError      string
	disk           placement.Disk
	space          Space
	slow           placement.Slowness
	// location is the last one reported. Tick copies it to rec.
	location *blockdev.Location
	// dir is the data directory, and kept its stored state.
	dir      DataDir
	kept     DirState
	skew     clockSkew
	revision int64
	strays   int
	// stopped is the last process that has reported its stop (DirReport.Run).
	stopped uint64
	conduct conduct
	reserve diskReserve
	// awaited is the last time that a leader has reported the disk in Heartbeat.AwaitingPurge.
	awaited time.Time
	// removable is when the chunkserver was first found ready to be deleted, or zero.
	removable time.Time
	// missing records since when the chunkserver has not reported each copyset that it should have.
	missing map[layout.CopysetID]time.Time
}

func newServer(rec *ChunkserverRecord) *server {
	return &server{
		rec: rec, location: rec.Location, capacity: rec.Capacity, dir: DataDir{DirState: DirState{ID: rec.ID, Generation: rec.Generation}},
		copysets: map[layout.CopysetID]struct{}{}, missing: map[layout.CopysetID]time.Time{},
	}
}

// Chunkservers holds the chunkservers' records and the state from their heartbeats.
type Chunkservers struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		servers       map[layout.ChunkserverID]*server
		uuids         map[[16]byte]layout.ChunkserverID
		addresses     addressChanges
		// removed has the tombstones of the chunkservers that were removed.
		removed map[layout.ChunkserverID]removal
		// registered is the time of the last registration of a new chunkserver.
		registered time.Time
		// kept is when the state of the directories was last stored.
		kept time.Time
		// agents is nil until SetDiskAgents.
		agents DiskAgents
	}
}

func newChunkservers(t *Topology) *Chunkservers {
	ss := &Chunkservers{t: t}
	ss.mu.RWMutex = &t.w.RWMutex
	ss.mu.servers = map[layout.ChunkserverID]*server{}
	ss.mu.uuids = map[[16]byte]layout.ChunkserverID{}
	ss.mu.removed = map[layout.ChunkserverID]removal{}
	ss.mu.registered = t.began
	return ss
}

// load reads the records. It runs before ss is shared.
func (ss *Chunkservers) load(ctx context.Context) error {
	store := ss.t.o.Store
	err := metastore.LoadAll(ctx, store, chunkserverTable, func(_ string, v *ChunkserverRecord) error {
		ss.mu.servers[v.ID] = newServer(v)
		ss.mu.addresses.record(v.ID, "", v.Address)
		ss.mu.uuids[v.UUID] = v.ID
		return nil
	})
	if err != nil {
		return err
	}
	err = metastore.LoadAll(ctx, store, directoryTable, func(_ string, v *knownGroup) error {
		ss.loadDirectory(v)
		return nil
	})
	if err != nil {
		return err
	}
	return metastore.LoadAll(ctx, store, removalTable, func(_ string, v *removal) error {
		ss.mu.removed[v.ID] = *v
		return nil
	})
}

// get returns a chunkserver, or nil. The caller holds the lock.
func (ss *Chunkservers) get(id layout.ChunkserverID) *server { return ss.mu.servers[id] }

// forget removes a copyset that was never created. The caller holds the lock.
func (ss *Chunkservers) forget(copyset layout.CopysetID) {
	for _, s := range ss.mu.servers {
		delete(s.copysets, copyset)
	}
}

// states returns the chunkservers as package placement sees them. The caller holds the lock.
func (ss *Chunkservers) states() map[layout.ChunkserverID]*placement.Server {
	out := make(map[layout.ChunkserverID]*placement.Server, len(ss.mu.servers))
	for id, s := range ss.mu.servers {
		out[id] = ss.state(s)
	}
	ss.addSpace(out)
	return out
}

// downs marks chunkservers without a recent heartbeat as down, and reports whether there were any. The caller holds the
// lock.
func (ss *Chunkservers) downs(now time.Time) (changed bool) {
	for _, s := range ss.mu.servers {
		if !s.up || now.Sub(s.beat) <= ss.t.o.DownAfter {
			continue
		}
		changed = true
		ss.t.o.Log.Warn("chunkserver down", zap.Uint64("chunkserver", uint64(s.rec.ID)), zap.Duration("silent", now.Sub(s.beat)))
		ss.down(s)
	}
	return changed
}

// down marks a chunkserver as down. The caller holds the lock.
func (ss *Chunkservers) down(s *server) {
	s.up = false
	ss.t.planner.hurryLocked()
	clear(s.missing)
	for id := range s.copysets {
		ss.t.Copysets.lead(ss.t.Copysets.get(id))
	}
}

// Registration is the message that a chunkserver sends when it starts.
type Registration struct {
	// ID is 0 for a chunkserver without an id.
	ID layout.ChunkserverID
	// Cluster is zero for a chunkserver that has not joined a cluster.
	Cluster               ClusterID
	UUID                  [16]byte
	Address, AdminAddress string
	Pool, Zone, Server    string
	Version               string
	Level                 level.Level
	Capacity              uint64
	Location              *blockdev.Location
	DirReport
	// Newest is true if an administrator confirms that no newer copy of the directory exists.
	Newest bool
	// Remote is true if the chunkserver is not on the metaserver's machine.
	Remote bool
}

func (r *Registration) check(cluster ClusterID) error {
	switch {
	case r.UUID == [16]byte{}:
		return apierr.New(apierr.Invalid, "a chunkserver must register with a nonzero 16-byte uuid")
	case r.Address == "":
		return apierr.New(apierr.Invalid, "a chunkserver must register with the address at which others reach it")
	case r.Cluster != ClusterID{} && r.Cluster != cluster:
		return apierr.New(apierr.Denied, "the disk belongs to cluster %s, but this is cluster %s: connect the chunkserver to its own metaservers. "+
			"If they have lost their metadata, keep the disk as it is and restore the metadata (ashlar recover). "+
			"To add a chunkserver to this cluster, use another directory", r.Cluster, cluster)
	}
	for _, f := range []string{r.Address, r.AdminAddress, r.Pool, r.Zone, r.Server, r.Version} {
		if len(f) > nameMax {
			return apierr.New(apierr.Invalid, "%.40q… is longer than %d bytes: shorten it in the chunkserver's configuration", f, nameMax)
		}
		// A chunkserver that has data keeps its stored names, even if they are not printable.
		if err := names.Printable("the chunkserver's setting", f); err != nil && r.ID == 0 {
			return err
		}
	}
	return nil
}

// Register returns a chunkserver's id: the one stored for its uuid, or a new one.
func (ss *Chunkservers) Register(ctx context.Context, r Registration) (layout.ChunkserverID, error) {
	if err := r.check(ss.t.cluster); err != nil {
		if apierr.Is(err, apierr.Denied) {
			ss.t.foreign.Store(&r.Cluster)
		}
		return 0, err
	}
	if err := ss.t.outdated(apierr.Invalid, "the chunkserver at "+r.Address, r.Version, r.Level); err != nil {
		return 0, err
	}
	if r.Pool == "" {
		r.Pool = DefaultPool
	}
	if r.Server == "" {
		// Chunkservers on one machine are one server, whatever their ports.
		r.Server, _, _ = net.SplitHostPort(r.Address)
		if r.Server == "" {
			r.Server = r.Address
		}
	}
	if r.Zone == "" {
		r.Zone = r.Server
	}
	if err := ss.awaitClaim(ctx, &r); err != nil {
		return 0, err
	}
	if r.Newest {
		if err := ss.t.Copysets.doubt(ctx, r.UUID); err != nil {
			return 0, err
		}
	}
	var id layout.ChunkserverID
	err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		var err error
		id, err = ss.register(x, &r)
		return err
	})
	if err != nil {
		return 0, err
	}
	ss.t.o.Log.Info("chunkserver registered", zap.Uint64("chunkserver", uint64(id)), zap.String("address", r.Address),
		zap.String("pool", r.Pool), zap.String("zone", r.Zone))
	ss.t.o.Changed()
	ss.t.wake()
	return id, nil
}

// DefaultPool is the pool of chunkservers and volumes that do not specify one.
const DefaultPool = "default"

// identify returns the id for a registration, a new one for a new disk.
func (r *Registration) identify(x *metastore.Tx, ss *Chunkservers) (layout.ChunkserverID, error) {
	ss.mu.RLock()
	id, known := ss.mu.uuids[r.UUID]
	byID := ss.mu.servers[r.ID]
	n := len(ss.mu.servers)
	_, removed := ss.mu.removed[r.ID]
	lost := ss.t.Salvages.lost(r.ID)
	ss.mu.RUnlock()
	switch {
	case lost:
		return 0, errLost(r.ID)
	case removed:
		return 0, apierr.New(apierr.Denied, "chunkserver %d was removed from the cluster, and its replicas were replaced, so it must not serve: "+
			"start it with an empty directory to get a new id", r.ID)
	case known && r.ID != 0 && r.ID != id:
		return 0, apierr.New(apierr.Denied, "the disk identifies itself as chunkserver %d, but its uuid belongs to chunkserver %d: "+
			"one disk was copied over another", r.ID, id)
	case !known && byID != nil:
		return 0, apierr.New(apierr.Denied, "chunkserver %d is another disk. A metadata restore may have given its id twice, so keep this "+
			"directory: it may have the only copy of some data. Reuse the disk only once ashlar cluster status is healthy without it", r.ID)
	case !known && n >= chunkserversMax:
		return 0, apierr.New(apierr.Exhausted, "the cluster has %d chunkservers, which is the limit: remove those that are gone (ashlar disk remove ID)", n)
	case !known && r.ID != 0:
		// Etcd may have been restored from a backup that lacks it. Its data is worth more than the record.
		ss.t.o.Log.Warn("readmitting a chunkserver of this cluster that is not in the metadata", zap.Uint64("chunkserver", uint64(r.ID)))
		id = r.ID
		ids := ss.t.ids.In(x)
		ids.Chunkserver = max(ids.Chunkserver, id+1)
	case !known:
		ids := ss.t.ids.In(x)
		id = ids.Chunkserver
		ids.Chunkserver++
	}
	return id, nil
}

func (ss *Chunkservers) register(x *metastore.Tx, r *Registration) (layout.ChunkserverID, error) {
	id, err := r.identify(x, ss)
	if err != nil {
		return 0, err
	}
	rec := &ChunkserverRecord{
		ID: id, UUID: r.UUID, Address: r.Address, AdminAddress: r.AdminAddress,
		Pool: r.Pool, Zone: r.Zone, Server: r.Server, Capacity: r.Capacity, Generation: r.Generation, Location: r.Location,
	}
	ss.mu.Lock()
	old := ss.mu.servers[id]
	if old != nil {
		rec.Draining = old.rec.Draining
		rec.Generation = max(r.Generation, old.dir.Generation)
		rec.DrainCopysets = old.rec.DrainCopysets
		rec.DrainUnixMs = old.rec.DrainUnixMs
		rec.RemoveAfterDrain = old.rec.RemoveAfterDrain
		rec.Removing = old.rec.Removing
		rec.Orphaned = old.rec.Orphaned
		rec.DiskUUID = old.rec.DiskUUID
		if r.Location == nil || r.Location.Equal(old.rec.Location) {
			rec.Location = old.rec.Location
		}
		err = ss.claim(old, &r.DirReport, r.Address)
	}
	ss.mu.Unlock()
	if err != nil {
		return 0, err
	}
	if r.Remote && names.Loopback(r.Address) && (old == nil || old.rec.Address != r.Address) {
		return 0, apierr.New(apierr.Invalid, "advertise: required because the metaserver is on another machine and cannot reach %s: set it to "+
			"the HOST:PORT at which others reach this chunkserver, and listen there", r.Address)
	}
	if old == nil || *old.rec != *rec {
		x.Put(chunkserverTable, key(uint64(id)), rec)
	}
	x.Apply(func() {
		s := ss.mu.servers[id]
		if s == nil {
			s = newServer(rec)
			ss.mu.servers[id] = s
			ss.mu.addresses.record(id, "", rec.Address)
			ss.mu.registered = ss.t.o.Now()
			ss.t.Copysets.involve(s)
		}
		ss.mu.addresses.record(id, s.rec.Address, rec.Address)
		s.rec = rec
		s.version = r.Version
		s.level = r.Level
		s.location = rec.Location
		if s.beat.IsZero() { // heartbeats exclude the reserve, and so report less
			s.capacity = r.Capacity
		}
		s.dir.registered(&r.DirReport, ss.t.o.Now())
		ss.mu.uuids[r.UUID] = id
		ss.t.planner.hurryLocked()
	})
	return id, nil
}

// Heartbeat is a heartbeat of a chunkserver.
type Heartbeat struct {
	Reserved              ReservedReport
	ID                    layout.ChunkserverID
	Cluster               ClusterID
	Address, AdminAddress string
	Version               string
	Level                 level.Level
	// Time is the chunkserver's wall clock, or zero if not reported.
	Time           time.Time
	Capacity, Used uint64
	DiskError      string
	Disk           placement.Disk
	Space          Space
	Location       *blockdev.Location
	DirReport
	// Revision is the highest election revision that the chunkserver has persisted.
	Revision int64
	Copysets []CopysetReport
	Lost     LostReport
	// AwaitingPurge are the disks for which hosts' writes are waiting, and would fail without a purge.
	AwaitingPurge []layout.ChunkserverID
	// Stopping marks the last heartbeat of a process that is shutting down cleanly.
	Stopping bool
	// Leaving marks those before it, while the process still serves.
	Leaving bool
}

// CopysetReport is the part of a heartbeat about one copyset.
type CopysetReport struct {
	Copyset layout.CopysetID
	placement.ReplicaReport
	// Usage is the number of bytes that each volume has in the copyset. Only leaders send it.
	Usage map[layout.VolumeID]uint64
	// Kept has the volumes that have versions. It is sent with Usage.
	Kept map[layout.VolumeID]placement.VersionUsage
	// Digest is the replica's latest digest. Its Index is 0 if there is none.
	Digest placement.Digest
}

// HeartbeatReply is the response to a heartbeat: orders for the chunkserver, and the time until its next heartbeat.
type HeartbeatReply struct {
	Orders   []placement.Order
	Interval time.Duration
	// Lost are the chunkservers that salvages have removed, and Salvages the replicas that become only voters.
	Lost     []layout.ChunkserverID
	Salvages []placement.SalvageOrder
	// Slow is true if the disk is slow.
	Slow bool
	// Copied is true if a copy of the directory was rejected, so the chunkserver has to raise its generation
	// immediately.
	Copied bool
	// UsageDropped is true if the chunkserver leads a copyset that the metadata has yet to adopt. It must then send the
	// usage again, although that has not changed.
	UsageDropped bool
	// TakeoversPending is true if the chunkserver is leaving, and should serve until other replicas have taken over.
	TakeoversPending bool
	// Unpaced are the faulty disks for whose catch-up the chunkserver does not slow the hosts.
	Unpaced  []layout.ChunkserverID
	Reserved ReservedOrder
}

// Heartbeat stores the reports of a chunkserver in memory and returns its orders.
func (ss *Chunkservers) Heartbeat(ctx context.Context, b *Heartbeat) (HeartbeatReply, error) {
	if b.Cluster != (ClusterID{}) && b.Cluster != ss.t.cluster {
		ss.t.foreign.Store(&b.Cluster)
		return HeartbeatReply{}, apierr.New(apierr.Precondition, "chunkserver %d belongs to cluster %s, but this is cluster %s: connect the chunkserver to its own metaservers", b.ID, b.Cluster, ss.t.cluster)
	}
	if len(b.Copysets) > reportsMax {
		return HeartbeatReply{}, apierr.New(apierr.Exhausted, "the heartbeat has %d copysets, but the limit is %d", len(b.Copysets), reportsMax)
	}
	if err := ss.t.outdated(apierr.Denied, fmt.Sprintf("chunkserver %d", b.ID), b.Version, b.Level); err != nil {
		return HeartbeatReply{}, err
	}
	if err := ss.moved(ctx, b); err != nil {
		return HeartbeatReply{}, err
	}
	ss.mu.Lock()
	s := ss.mu.servers[b.ID]
	if s == nil {
		ss.mu.Unlock()
		return HeartbeatReply{}, apierr.New(apierr.NotFound, "chunkserver %d is not registered: register first", b.ID)
	}
	if ss.overtaken(s, b) {
		ss.mu.Unlock()
		return HeartbeatReply{}, nil
	}
	ss.t.Salvages.take(s, b)
	changed := ss.take(s, b) || b.Stopping
	if b.Stopping {
		ss.stop(s, b.Run)
	}
	a := HeartbeatReply{Orders: ss.t.Copysets.orders(s), Slow: s.slow.Slow(), Copied: s.dir.wasCopied(b.Generation)}
	a.Interval = ss.interval(s, a.Orders)
	a.Reserved = ss.reservedOrder(s, b.Reserved)
	a.Unpaced = ss.t.Copysets.unpaced(s)
	a.UsageDropped = slices.ContainsFunc(b.Copysets, func(r CopysetReport) bool {
		_, involved := s.copysets[r.Copyset]
		return r.Leader && !involved
	})
	ss.t.Copysets.addTakeovers(s, &a)
	ss.t.Salvages.reply(s, &a)
	ss.mu.Unlock()
	if changed {
		ss.t.o.Changed()
	}
	return a, nil
}

// The heartbeat intervals.
const (
	beatCalm = time.Second
	beatBusy = 200 * time.Millisecond
)

// interval returns the time until the next heartbeat. It is short while a change is in progress.
func (ss *Chunkservers) interval(s *server, orders []placement.Order) time.Duration {
	calm := min(beatCalm, ss.t.o.DownAfter/4)
	if len(orders) > 0 || ss.t.Copysets.none() {
		return min(beatBusy, calm)
	}
	for id := range s.copysets {
		if c := ss.t.Copysets.get(id); c.rec.Op != nil || !c.rec.Founded {
			return min(beatBusy, calm)
		}
	}
	return calm
}

// moved rejects a heartbeat from a process that must not use the directory. Otherwise it stores the chunkserver's address
// if that has changed, and its generation.
func (ss *Chunkservers) moved(ctx context.Context, b *Heartbeat) error {
	ss.mu.Lock()
	s := ss.mu.servers[b.ID]
	same := true
	var err error
	if s != nil {
		err = cmp.Or(ss.yieldFailed(s, b), ss.claim(s, &b.DirReport, b.Address))
		sameAdmin := b.AdminAddress == "" || b.AdminAddress == s.rec.AdminAddress
		sameAddresses := b.Address == "" || (b.Address == s.rec.Address && sameAdmin)
		same = sameAddresses && b.Generation < s.rec.Generation+generationStep
	}
	ss.mu.Unlock()
	switch {
	case err != nil || same:
		return err
	case len(b.Address) > nameMax || len(b.AdminAddress) > nameMax:
		return apierr.New(apierr.Invalid, "a chunkserver's address must have at most %d bytes: shorten it in the configuration", nameMax)
	}
	err = ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		s := ss.mu.servers[b.ID]
		ss.mu.RUnlock()
		if s == nil {
			return apierr.New(apierr.NotFound, "chunkserver %d is not registered: register first", b.ID)
		}
		rec := *s.rec
		if b.Address != "" {
			rec.Address = b.Address
		}
		rec.Generation = max(rec.Generation, b.Generation)
		if b.AdminAddress != "" {
			rec.AdminAddress = b.AdminAddress
		}
		x.Put(chunkserverTable, key(uint64(rec.ID)), &rec)
		x.Apply(func() {
			ss.mu.addresses.record(rec.ID, s.rec.Address, rec.Address)
			s.rec = &rec
		})
		return nil
	})
	if err == nil {
		ss.t.o.Changed()
	}
	return err
}

// take applies a heartbeat to the in-memory state, and reports whether gateways need new exports.
func (ss *Chunkservers) take(s *server, b *Heartbeat) bool {
	now := ss.t.o.Now()
	changed := !s.up
	if !s.up {
		ss.t.planner.hurryLocked()
	}
	s.observe(b, now, ss.t.o.DownAfter)
	s.beat = now
	s.wall = now
	s.up = true
	s.version = b.Version
	s.level = b.Level
	s.used = b.Used
	s.revision = b.Revision
	s.disk = b.Disk
	s.space = b.Space
	s.location = cmp.Or(b.Location, s.location)
	s.dir.Observe(&b.DirReport, now)
	if b.Capacity > 0 {
		s.capacity = b.Capacity
	}
	if b.DiskError != s.diskError {
		s.diskError = b.DiskError[:min(len(b.DiskError), errorMax)]
		ss.t.planner.hurryLocked()
	}
	for _, id := range b.AwaitingPurge {
		if full := ss.mu.servers[id]; full != nil {
			full.awaited = now
		}
	}
	s.skew.add(b.Time, now)
	reported := make(map[layout.CopysetID]struct{}, len(b.Copysets))
	s.strays = 0
	for i := range b.Copysets {
		r := &b.Copysets[i]
		reported[r.Copyset] = struct{}{}
		changed = ss.t.Copysets.report(s, r) || changed
	}
	for id := range s.copysets {
		if _, ok := reported[id]; ok {
			delete(s.missing, id)
			continue
		}
		if s.missing[id].IsZero() {
			s.missing[id] = now
		}
		if c := ss.t.Copysets.get(id); c.reports[s.rec.ID] != nil {
			delete(c.reports, s.rec.ID)
			delete(c.failing, s.rec.ID)
			changed = ss.t.Copysets.lead(c) || changed
			ss.t.Copysets.look(id)
		}
	}
	return changed
}

func (ss *Chunkservers) state(s *server) *placement.Server {
	out := &placement.Server{
		ID: s.rec.ID, Pool: s.rec.Pool, Zone: s.rec.Zone, Server: s.rec.Server, Address: s.rec.Address, Up: s.up,
		Slow: s.slow.Outlier(), SlowSyncs: s.slow.Slow(),
		Draining: s.rec.Draining, DiskError: s.diskError, Disk: s.disk, Capacity: s.capacity, Used: s.used,
		Avoided: ss.t.links.Avoided(s.rec.ID), Maintenance: ss.t.planned.Maintenance[s.rec.ID], Expected: ss.t.planned.Expected[s.rec.ID],
	}
	out.Owed = ss.t.Copysets.owedOn(s)
	if !s.up {
		last := s.beat
		if last.Before(ss.t.began) {
			last = ss.t.began
		}
		out.Down = ss.t.o.Now().Sub(last)
	}
	return out
}

// Addresses returns the addresses of all registered chunkservers.
func (ss *Chunkservers) Addresses() map[layout.ChunkserverID]string {
	return addresses(ss, func(*server) bool { return true })
}

// Up returns the addresses of the chunkservers that are up.
func (ss *Chunkservers) Up() map[layout.ChunkserverID]string {
	return addresses(ss, func(s *server) bool { return s.up })
}

// Overdue returns the addresses of the chunkservers whose heartbeat is late, even if they do not count as down yet.
func (ss *Chunkservers) Overdue() map[layout.ChunkserverID]string {
	now := ss.t.o.Now()
	return addresses(ss, func(s *server) bool { return s.overdue(now) })
}

func (s *server) overdue(now time.Time) bool { return now.Sub(s.beat) > beatCalm*3/2 }

// SharesAddress reports whether another chunkserver has the same address.
func (ss *Chunkservers) SharesAddress(id layout.ChunkserverID) bool {
	return len(addresses(ss, func(s *server) bool {
		own := ss.get(id)
		return own != nil && s != own && s.rec.Address == own.rec.Address
	})) > 0
}

func addresses(ss *Chunkservers, wanted func(*server) bool) map[layout.ChunkserverID]string {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	out := map[layout.ChunkserverID]string{}
	for id, s := range ss.mu.servers {
		if wanted(s) {
			out[id] = s.rec.Address
		}
	}
	return out
}

// Zone returns the zone of a chunkserver, or "" if there is no such chunkserver.
func (ss *Chunkservers) Zone(id layout.ChunkserverID) string {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	if s := ss.mu.servers[id]; s != nil {
		return s.rec.Zone
	}
	return ""
}
