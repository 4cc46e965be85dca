package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"maps"
	mrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/naa"
	"github.com/ashlar-storage/ashlar/internal/control/productid"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on volumes.
const (
	volumesMax = 100_000
	// rangesMax bounds the number of times that a volume can grow by new chunks.
	rangesMax = 1000
)

// firstAccess is the access generation of a new volume.
const firstAccess layout.AccessGeneration = 1

// companyID is the company id of the NAA designators; see the package comment.
const companyID = 0x02A51A

// VolumeRecord is the record of a volume in etcd.
type VolumeRecord struct {
	ID           layout.VolumeID         `json:"id"`
	Name         string                  `json:"name"`
	Pool         string                  `json:"pool"`
	Size         int64                   `json:"size"`
	ChunkSize    uint32                  `json:"chunk_size"`
	StripeUnit   uint32                  `json:"stripe_unit"`
	StripeCount  uint32                  `json:"stripe_count"`
	Ranges       []layout.Range          `json:"ranges"`
	LogicalBlock uint32                  `json:"logical_block"`
	NAA          [16]byte                `json:"naa"`
	Serial       string                  `json:"serial"`
	Access       layout.AccessGeneration `json:"access"`
	// Rights is the value of Access after the last change of mappings or access lists, or a later value if that is
	// unknown.
	Rights layout.AccessGeneration `json:"-"`
	// Trash is nil for a volume outside the trash. It is stored alongside the record.
	Trash *TrashEntry `json:"-"`
	// CreatedUnixMs is for display, and delays the first run of a default schedule.
	CreatedUnixMs     int64         `json:"created_unix_ms"`
	Deleting          bool          `json:"deleting,omitempty"`
	NeedsConfirmation ConfirmReason `json:"doubt,omitempty"`
	// Pending lists the copysets that have not acknowledged Access (or the deletion) yet.
	Pending []layout.CopysetID `json:"pending,omitempty"`
	// Request identifies the call that created or undeleted the volume, so that a retry gets the same response.
	Request string               `json:"request,omitempty"`
	Clone   snapshots.CloneState `json:"clone,omitzero"`
	Restore Restore              `json:"restore,omitzero"`
	Salvage Salvage              `json:"salvage,omitzero"`
	Limit   qos.Limit            `json:"limit,omitzero"`
	// ReservedSize is 0 for a thin volume. Otherwise the disks keep space for the larger of it and Size, which it exceeds
	// if a snapshot is larger. It is set from level.ReservedSpace on.
	ReservedSize int64 `json:"reserved_size,omitempty"`
	// Labels is replaced, never modified.
	Labels map[string]string `json:"labels,omitempty"`
	// Promotion is set if the volume has been a standby volume.
	Promotion Promotion `json:"promotion,omitzero"`
	// DataEnd is the end of the volume's data, in bytes, if a metadata restore left data beyond Size. Otherwise it is
	// 0.
	DataEnd int64 `json:"data_end,omitempty"`
	// Copy is as in layout.Map.
	Copy layout.VolumeID `json:"copy,omitempty"`
	Move Move            `json:"move,omitzero"`
	// Product is empty in old records; see package productid. It never changes.
	Product string `json:"product,omitempty"`
	// Identity, if not nil, is what hosts see in place of NAA and Serial. It is set from level.Fills on.
	Identity *diskid.Identity `json:"identity,omitempty"`
	// RangeSnapshots maps the first chunk of each range that a resize has added to the next snapshot number at that time.
	// Old records lack it. It is replaced, never modified.
	RangeSnapshots map[uint32]uint64 `json:"range_snapshots,omitempty"`
	Stamps         VolumeStamps      `json:"stamps,omitzero"`
}

// deleted reports whether the volume is in the trash, or permanently deleted.
func (v *VolumeRecord) deleted() bool { return v.Deleting || v.Trash != nil }

// addRange appends a range that no snapshot below the number nextSnapshot has.
func (v *VolumeRecord) addRange(added layout.Range, nextSnapshot uint64) {
	v.Ranges = append(slices.Clone(v.Ranges), added)
	numbers := map[uint32]uint64{}
	maps.Copy(numbers, v.RangeSnapshots)
	numbers[added.First] = nextSnapshot
	v.RangeSnapshots = numbers
}

// joinedAfter reports whether a copyset is known to have entered the placement after a snapshot.
func (v *VolumeRecord) joinedAfter(c layout.CopysetID, snapshot uint64) bool {
	i := slices.IndexFunc(v.Ranges, func(r layout.Range) bool { return slices.Contains(r.Copysets, c) })
	return i >= 0 && snapshot < v.RangeSnapshots[v.Ranges[i].First]
}

// ProductID returns the product identification that hosts see.
func (v *VolumeRecord) ProductID() string {
	if v.Product == "" {
		return productid.Individual(uint64(v.ID))
	}
	return v.Product
}

// CopyID returns the id that names the volume in requests to its copysets, in their reports, and in bases.
func (v *VolumeRecord) CopyID() layout.VolumeID { return cmp.Or(v.Copy, v.ID) }

// chunks returns the number of chunks in the volume's placement.
func (v *VolumeRecord) chunks() uint32 {
	last := v.Ranges[len(v.Ranges)-1]
	return last.First + last.Chunks
}

// copysets returns the copysets in which the volume may have chunks, sorted by id and without duplicates.
func (v *VolumeRecord) copysets() []layout.CopysetID { return v.layoutMap().Copysets() }

// layoutMap returns the placement of the volume's chunks.
func (v *VolumeRecord) layoutMap() *layout.Map {
	return &layout.Map{
		Volume: v.ID, Size: v.Size, ChunkSize: v.ChunkSize, StripeUnit: v.StripeUnit, StripeCount: v.StripeCount, Ranges: v.Ranges,
		Copy: v.Copy,
	}
}

// importing reports whether the volume is being imported. An inbound volume only looks so (snapshots.CloneState.Seal).
func (v *VolumeRecord) importing() bool {
	return v.Clone.Work.Kind == snapshots.WorkImport && v.Clone.Inbound.Kind == ""
}

// Content returns the volume's current content as a version.
func (v *VolumeRecord) Content() snapshots.Version { return snapshots.Version{Map: v.layoutMap()} }

// raised returns a copy of the record with the next access generation and all copysets pending.
func (v *VolumeRecord) raised() *VolumeRecord {
	next := *v
	next.Access++
	next.Pending = v.copysets()
	return &next
}

// Volumes holds the records of the volumes outside the trash.
type Volumes struct {
	// Reselecting is called with the turn held when a call changes the labels of a volume, or a move its pool. It may add to the
	// transaction, and must be set before the catalog is shared.
	Reselecting func(x *metastore.Tx, old, next *VolumeRecord)

	cat *Catalog
	// placed counts the calls of place, so that each has a random source of its own.
	placed atomic.Uint64
	// written collects the records of the current change if it has a Scope, and is nil otherwise. The turn guards it.
	written map[layout.VolumeID]*VolumeRecord
	// provisioning has the size that the last transaction adds to each pool. The turn guards it.
	provisioning struct {
		in    *metastore.Tx
		bytes map[string]int64
	}

	mu struct {
		*sync.RWMutex // the Writer's
		records       map[layout.VolumeID]*VolumeRecord
		names         map[string]layout.VolumeID   // excludes volumes being deleted
		naas          map[[16]byte]layout.VolumeID // has the same volumes as names
		sorted        []*VolumeRecord              // has the same volumes as records, in the order of compareVolumes
		serials       map[string]int               // counts the records with each serial number, including the trash
	}
}

func newVolumes(cat *Catalog) *Volumes {
	vs := &Volumes{cat: cat, Reselecting: func(*metastore.Tx, *VolumeRecord, *VolumeRecord) {}}
	vs.mu.RWMutex = &cat.w.RWMutex
	vs.mu.records = map[layout.VolumeID]*VolumeRecord{}
	vs.mu.names = map[string]layout.VolumeID{}
	vs.mu.naas = map[[16]byte]layout.VolumeID{}
	vs.mu.serials = map[string]int{}
	return vs
}

// load reads the records.
func (vs *Volumes) load(ctx context.Context) error {
	err := metastore.LoadAll(ctx, vs.cat.o.Store, volumeTable, func(_ string, v *VolumeRecord) error {
		v.Rights = v.Access
		vs.setLocked(v)
		return nil
	})
	vs.mu.sorted = slices.SortedFunc(maps.Values(vs.mu.records), compareVolumes)
	return err
}

// put adds a volume's record to x, in either the volume table or the trash table, and removes it from the other.
func (vs *Volumes) put(x *metastore.Tx, v *VolumeRecord) {
	vs.cat.Describer.stampVolume(v)
	vs.write(x, v)
}

// write is put for a state that comes from a description, and so is no newer than that.
func (vs *Volumes) write(x *metastore.Tx, v *VolumeRecord) {
	id := key(uint64(v.ID))
	v.Clone.DisguiseAsImport()
	if v.Move.Running() && (v.Deleting || v.Trash != nil && !v.reconciling()) {
		vs.cat.Moves.abandon(x, v, MoveCanceled, "")
	}
	if vs.written != nil {
		vs.written[v.ID] = v
	}
	switch {
	case v.Trash != nil:
		x.Put(trashTable, id, trashRecord{Volume: v, TrashEntry: *v.Trash})
		if vs.mu.records[v.ID] != nil {
			x.Delete(volumeTable, id)
		}
	default:
		x.Put(volumeTable, id, v)
		if vs.cat.Trash.mu.volumes[v.ID] != nil {
			x.Delete(trashTable, id)
		}
	}
	x.Apply(func() {
		vs.cat.Describer.stamped()
		vs.cat.noteVolume(vs.get(v.ID), v)
		vs.sortLocked(vs.get(v.ID), v)
		vs.setLocked(v)
	})
}

// setLocked replaces the record of a volume in memory.
func (vs *Volumes) setLocked(v *VolumeRecord) {
	vs.cat.followLocked(vs.any(v.ID), v)
	vs.releaseSerialLocked(vs.any(v.ID))
	vs.mu.serials[v.Serial]++
	if old := vs.mu.records[v.ID]; old != nil && vs.mu.names[old.Name] == v.ID {
		delete(vs.mu.names, old.Name)
	}
	if vs.mu.naas[v.NAA] == v.ID {
		delete(vs.mu.naas, v.NAA)
	}
	if v.Trash != nil {
		delete(vs.mu.records, v.ID)
	} else {
		vs.mu.records[v.ID] = v
		if !v.Deleting {
			vs.mu.names[v.Name], vs.mu.naas[v.NAA] = v.ID, v.ID
		}
	}
	vs.cat.Trash.setLocked(v)
	vs.cat.revoker.set(Revocation{ID: v.ID, Copy: v.Copy, Name: v.Name, Access: v.Access, Deleting: v.Deleting, Copysets: v.Pending})
}

// releaseSerialLocked stops counting the serial number of a record, which may be nil.
func (vs *Volumes) releaseSerialLocked(old *VolumeRecord) {
	if old == nil {
		return
	}
	vs.mu.serials[old.Serial]--
	if vs.mu.serials[old.Serial] == 0 {
		delete(vs.mu.serials, old.Serial)
	}
}

// forget adds the removal of a volume's record to x.
func (vs *Volumes) forget(x *metastore.Tx, id layout.VolumeID) {
	x.Delete(volumeTable, key(uint64(id)))
	x.Apply(func() {
		vs.cat.changes.volumes[id] = true
		vs.cat.Describer.changed(id)
		vs.sortLocked(vs.get(id), nil)
		vs.releaseSerialLocked(vs.get(id))
		delete(vs.mu.records, id)
		vs.cat.Snapshots.ForgetCopy(id)
	})
}

// The functions below read records. Their caller holds the turn or the lock.

// get returns the record of a volume outside the trash, or nil.
func (vs *Volumes) get(id layout.VolumeID) *VolumeRecord { return vs.mu.records[id] }

// any returns the record of a volume, in the trash or not, or nil.
func (vs *Volumes) any(id layout.VolumeID) *VolumeRecord {
	return cmp.Or(vs.cat.Trash.mu.volumes[id], vs.mu.records[id])
}

// all returns the records of all volumes, including those in the trash, in no particular order.
func (vs *Volumes) all() iter.Seq[*VolumeRecord] {
	return func(yield func(*VolumeRecord) bool) {
		for _, m := range []map[layout.VolumeID]*VolumeRecord{vs.mu.records, vs.cat.Trash.mu.volumes} {
			for _, v := range m {
				if !yield(v) {
					return
				}
			}
		}
	}
}

// usable returns the record of a volume that is neither deleted nor being deleted.
func (vs *Volumes) usable(id layout.VolumeID) (*VolumeRecord, error) {
	if v := vs.mu.records[id]; v != nil && !v.Deleting {
		return v, nil
	}
	return nil, apierr.New(apierr.NotFound, "there is no volume %d", id)
}

// nameOf returns the name of a volume.
func (vs *Volumes) nameOf(id layout.VolumeID) string {
	if v := vs.mu.records[id]; v != nil {
		return v.Name
	}
	return id.String()
}

// named returns the volume with the given name, for which naa:HEX can stand.
func (vs *Volumes) named(name string) (*VolumeRecord, error) {
	id, ok := vs.mu.names[name]
	if designator, is := parseNAA(name); is {
		id, ok = vs.mu.naas[designator]
	}
	if !ok {
		return nil, errNoVolume(name)
	}
	return vs.mu.records[id], nil
}

// checkLimit returns an error if the cluster has the maximum number of volumes.
func (vs *Volumes) checkLimit(name string) error {
	if n := len(vs.mu.records); n >= volumesMax {
		return apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d volumes: delete an unneeded volume (ashlar volume delete)", n)
	}
	u := Usage{What: "volumes", Used: len(vs.mu.records), Max: volumesMax, Remedy: "delete an unneeded volume (ashlar volume delete)"}
	return vs.cat.CheckShare(name, u, func(prefix string) int { return len(vs.covered(&Scope{Prefix: prefix})) })
}

// VolumeSpec describes a volume to create. Pool defaults to topology.DefaultPool.
type VolumeSpec struct {
	Name string
	placement.Geometry
	Pool   string
	Labels map[string]string
	// Request identifies the call. Import keeps the volume unavailable to hosts until its import has finished.
	Request string
	Import  bool
	// Reserve says whether the volume is reserved. If it is nil, the pool decides.
	Reserve *bool
}

// Check fills in the defaults and validates the name and geometry.
func (q *VolumeSpec) Check() error {
	q.Pool = cmp.Or(q.Pool, topology.DefaultPool)
	return cmp.Or(names.Volume(q.Name), q.Complete())
}

// Create creates a volume. A thin one uses no space until it is written to.
func (vs *Volumes) Create(ctx context.Context, q VolumeSpec) (rec *VolumeRecord, err error) {
	if err := cmp.Or(CheckLabels(q.Labels), q.Check()); err != nil {
		return nil, err
	}
	err = vs.Holding(ctx, func() (err error) {
		rec, err = vs.create(ctx, q)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

// create is one attempt of Create.
func (vs *Volumes) create(ctx context.Context, q VolumeSpec) (rec *VolumeRecord, err error) {
	err = vs.cat.w.Update(ctx, func(x *metastore.Tx) (err error) {
		if rec, err = vs.vacant(q.Name, q.Request); rec != nil || err != nil {
			return err
		}
		rec, err = vs.newRecord(&q)
		if err != nil {
			return err
		}
		if q.Import {
			rec.Clone.Work = snapshots.Work{Kind: snapshots.WorkImport, StartedUnixMs: vs.cat.o.Now().UnixMilli()}
		}
		return vs.addReserving(x, rec, vs.reservesNew(q.Pool, q.Reserve))
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

// newRecord places a new volume, and returns its record without an id. The caller holds the turn.
func (vs *Volumes) newRecord(q *VolumeSpec) (rec *VolumeRecord, err error) {
	chunks := uint32(layout.ChunksFor(int64(q.Size), q.ChunkSize, q.StripeCount))
	list := vs.cat.heldCopysets(&VolumeRecord{Name: q.Name, Pool: q.Pool, ChunkSize: q.ChunkSize}, layout.Range{Chunks: chunks})
	if list == nil {
		list, err = vs.place(q.Pool, chunks, q.ChunkSize)
	}
	if vs.reservesNew(q.Pool, q.Reserve) {
		err = explainFull(err, q.Name, q.Pool, q.Size)
	}
	if err != nil {
		return nil, err
	}
	return &VolumeRecord{
		Name: q.Name, Pool: q.Pool, Size: int64(q.Size), ChunkSize: q.ChunkSize, StripeUnit: q.StripeUnit, StripeCount: q.StripeCount,
		LogicalBlock: q.LogicalBlock, Ranges: []layout.Range{{First: 0, Chunks: chunks, Copysets: list}}, Request: q.Request,
		Labels: q.Labels,
	}, nil
}

// vacant returns an error if no volume of this name can be created. If an earlier attempt of the call created the
// volume, it returns that volume.
func (vs *Volumes) vacant(name, request string) (*VolumeRecord, error) {
	switch old := vs.mu.records[vs.mu.names[name]]; {
	case old == nil:
		return nil, vs.checkLimit(name)
	case request != "" && old.Request == request:
		return old, nil
	case old.Clone.Preparing() && old.Clone.Inbound.Kind == "":
		return nil, apierr.New(apierr.Exists, "volume %q already exists, but its %s has not finished: delete it (ashlar volume delete %s), or choose another name",
			name, old.Clone.Work.Kind, name)
	}
	return nil, apierr.New(apierr.Exists, "volume %q already exists: choose another name", name)
}

// add assigns a new volume its id and, if it has none, an identity, and adds it to x.
func (vs *Volumes) add(x *metastore.Tx, rec *VolumeRecord) error {
	if err := vs.provision(x, rec.Pool, rec.Size); err != nil {
		return err
	}
	if rec.ID == 0 || !rec.Reserved() { // otherwise it has that of its hold
		rec.ID = vs.newID(x)
	}
	rec.Access = firstAccess
	rec.Rights = firstAccess
	rec.CreatedUnixMs = vs.cat.o.Now().UnixMilli()
	rec.Serial = hex.EncodeToString(rec.NAA[8:])
	if rec.NAA == [16]byte{} {
		rec.NAA, rec.Serial = vs.identity()
	}
	rec.Product = productid.Shared
	vs.put(x, rec)
	return rec.layoutMap().Validate()
}

// newID allocates the id of a volume or a copy.
func (vs *Volumes) newID(x *metastore.Tx) layout.VolumeID {
	ids := vs.cat.ids.In(x)
	id := max(ids.Volume, vs.cat.o.Space.LastVolume()+1)
	ids.Volume = id + 1
	return id
}

// identity generates an unused NAA designator and serial number.
func (vs *Volumes) identity() ([16]byte, string) {
	for {
		var id [16]byte
		_, _ = rand.Read(id[:]) // crypto/rand.Read never fails: it crashes the process instead
		head := uint32(6)<<28 | companyID<<4 | uint32(id[3]&0x0f)
		binary.BigEndian.PutUint32(id[:4], head)
		id = naa.WithLargeUnmap(id)
		serial := hex.EncodeToString(id[8:])
		if vs.mu.serials[serial] == 0 {
			return id, serial
		}
	}
}

// place chooses copysets for a range of chunks.
func (vs *Volumes) place(pool string, chunks, chunkSize uint32) ([]layout.CopysetID, error) {
	candidates, known := vs.cat.o.Space.Candidates(pool)
	if len(candidates) > 0 && candidates[0].OneCopy && !vs.anyInPool(pool) {
		return nil, apierr.New(apierr.Precondition, "pool %q has several disks, but would keep only one copy of the volume, so that a failed disk loses it: "+
			"replicas need three machines (ashlar status has the next step). To accept one copy until they have joined, first run %s",
			pool, action.PoolAcceptOneCopy.With(pool).Plain())
	}
	open := slices.DeleteFunc(slices.Clone(candidates), func(c placement.Candidate) bool { return vs.cat.o.Salvaging(c.ID) })
	if 2*len(open) < len(candidates) { // the volume would stay on the few others
		return nil, apierr.New(apierr.Precondition, "most copysets of pool %q are being salvaged: wait for that to finish (ashlar cluster tasks)", pool)
	}
	return placement.PlaceChunks(pool, open, known, chunks, chunkSize, mrand.New(mrand.NewPCG(vs.cat.o.Seed, vs.placed.Add(1))))
}

// anyInPool reports whether a pool has a volume, which may be in the trash.
func (vs *Volumes) anyInPool(pool string) bool {
	for v := range vs.all() {
		if v.Pool == pool {
			return true
		}
	}
	return false
}

// change calls f with the named volume in a transaction, and returns the record that f returns once that is committed.
func (vs *Volumes) change(ctx context.Context, name string, f func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error)) (*VolumeRecord, error) {
	var rec *VolumeRecord
	err := vs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := vs.named(name)
		if err != nil {
			return err
		}
		rec, err = f(x, old)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

// Rename renames a volume. Renaming it to its current name is a no-op.
func (vs *Volumes) Rename(ctx context.Context, name, to string) (*VolumeRecord, error) {
	if err := names.Volume(to); err != nil {
		return nil, err
	}
	return vs.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error) {
		if to == old.Name {
			return old, nil
		}
		if _, taken := vs.mu.names[to]; taken {
			return nil, apierr.New(apierr.Exists, "volume %q already exists: choose another name", to)
		}
		if err := vs.cat.Admit(old, OpRename); err != nil {
			return nil, err
		}
		next := *old
		next.Name = to
		vs.put(x, &next)
		return &next, nil
	})
}

// Resize enlarges a volume. Resizing it to its current size is a no-op.
func (vs *Volumes) Resize(ctx context.Context, name string, size uint64) (rec *VolumeRecord, err error) {
	err = vs.Holding(ctx, func() error {
		return vs.cat.Describer.Growing(ctx, func() error {
			rec, err = vs.resize(ctx, name, size)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	vs.cat.Describer.await(ctx, rec.ID) // so that the copysets have the new size too
	return rec, nil
}

func (vs *Volumes) resize(ctx context.Context, name string, size uint64) (*VolumeRecord, error) {
	return vs.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error) {
		if err := placement.CheckSize(size, old.LogicalBlock, old.ChunkSize, old.StripeCount); err != nil {
			return nil, err
		}
		switch {
		case int64(size) == old.Size:
			return old, nil
		case int64(size) < old.Size:
			return nil, apierr.New(apierr.Invalid, "volume %q is %s and cannot shrink, because hosts would lose data", old.Name, format.ExactSize(uint64(old.Size)))
		}
		if old.DataEnd == 0 { // otherwise the volume regains a size that a metadata restore has lost
			if err := vs.checkOvercommit(old.Pool, int64(size)-old.Size); err != nil {
				return nil, err
			}
		}
		next := *old
		next.Size = int64(size)
		if next.Size >= next.DataEnd {
			next.DataEnd = 0
		}
		if err := vs.cat.Admit(old, OpResize); err != nil {
			return nil, err
		}
		if err := vs.extend(&next); err != nil {
			return nil, err
		}
		if err := next.layoutMap().Validate(); err != nil {
			return nil, err
		}
		if old.Reserved() && next.Size > old.ReservedSize {
			next.ReservedSize = next.Size
			if err := vs.cat.requireHold(&next); err != nil {
				return nil, err
			}
		}
		vs.put(x, &next)
		return &next, nil
	})
}

// extend appends a range if the volume's chunks do not cover its size. The change must run within Describer.Growing.
func (vs *Volumes) extend(v *VolumeRecord) error {
	have := uint64(v.chunks())
	want := layout.ChunksFor(v.Size, v.ChunkSize, v.StripeCount)
	if want <= have {
		return nil
	}
	if len(v.Ranges) >= rangesMax {
		return apierr.New(apierr.Exhausted, "volume %q has reached the limit of %d resizes: create another volume", v.Name, rangesMax)
	}
	added := layout.Range{First: uint32(have), Chunks: uint32(want - have)}
	added.Copysets = vs.cat.Describer.planned(v, added)
	if held := vs.cat.heldCopysets(v, added); held != nil {
		added.Copysets = held
	}
	if added.Copysets == nil {
		var err error
		added.Copysets, err = vs.place(v.Pool, added.Chunks, v.ChunkSize)
		if v.Reserved() {
			err = explainFull(err, v.Name, v.Pool, uint64(added.Chunks)*uint64(v.ChunkSize))
		}
		if err != nil {
			return err
		}
	}
	old := v.copysets()
	v.addRange(added, vs.cat.Snapshots.NextNumber())
	if sizeOf(v.raised()) > metastore.BytesMax { // otherwise access to the volume could not be revoked
		return apierr.New(apierr.Exhausted, "volume %q has been resized so often that its chunk map would be too large for etcd: enlarge it in "+
			"fewer steps, or create another volume", v.Name)
	}
	if err := vs.cat.Describer.plan(v, added); err != nil {
		return err
	}
	if v.Access == firstAccess {
		return nil
	}
	// Copysets that are new to the volume must learn its access generation, so that they reject revoked rights.
	v.Pending = slices.Clone(v.Pending)
	for _, c := range added.Copysets {
		if !slices.Contains(old, c) {
			v.Pending = append(v.Pending, c)
		}
	}
	slices.Sort(v.Pending)
	v.Pending = slices.Compact(v.Pending)
	return nil
}
