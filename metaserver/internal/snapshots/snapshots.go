package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Tables of the store.
const (
	snapshotTable = "snapshot"
	scheduleTable = "schedule"
	calendarTable = "calendar"
	holdTable     = "hold"
)

// Limits.
const (
	// volumesMax is the maximum number of volumes in one cut.
	volumesMax = 64
	// perVolumeMax and clusterMax bound the snapshots of a volume and of all volumes.
	perVolumeMax = 256
	clusterMax   = 100_000
)

// State is the state of a record. The package comment has a diagram.
type State string

// The states.
const (
	Cutting  State = "cutting"
	Ready    State = "ready"
	Deleting State = "deleting"
	// Incomplete means that the version was found after a metadata restore, and a copyset may have dropped its part.
	Incomplete State = "incomplete"
)

// Record is the snapshot of one volume. It is replaced, never modified.
type Record struct {
	Volume layout.VolumeID `json:"volume"`
	Cut    uint64          `json:"cut"`
	Name   string          `json:"name"`
	State  State           `json:"state"`
	// Size and Ranges are the volume's size and number of ranges at the cut. A resize only appends ranges.
	Size   int64 `json:"size"`
	Ranges int   `json:"ranges"`
	// Absent are the copysets of these ranges that do not have the version, because a metadata restore has changed the placement.
	Absent []layout.CopysetID `json:"absent,omitempty"`
	// Lost are the copysets in which the snapshot has lost blocks, ascending.
	Lost []layout.CopysetID `json:"lost,omitempty"`
	// DataEnd is the volume's DataEnd at the cut.
	DataEnd int64 `json:"data_end,omitempty"`
	// Recovered is true if the version was found in the copysets after a metadata restore.
	Recovered bool `json:"recovered,omitempty"`
	// Bases are the volume's bases at the cut, nearest first.
	Bases []layout.Base `json:"bases,omitempty"`
	// CreatedUnixMs is for display, and for the rules of a schedule.
	CreatedUnixMs int64 `json:"created_unix_ms"`
	// Scheduled is true if a schedule took the snapshot, and may therefore delete it.
	Scheduled bool `json:"scheduled,omitempty"`
	// ForBackup is true if the snapshot was taken only for a backup. DeleteUnused deletes it.
	ForBackup bool `json:"for_backup,omitempty"`
	// Request identifies the call that took the snapshot, so that a retry gets the same response.
	Request string `json:"request,omitempty"`
	// Copy is layout.Map.Copy of the copy that Ranges, Absent, Lost and Bases describe.
	Copy layout.VolumeID `json:"copy,omitempty"`
	// Temporary is true for a version that a move took for itself. It is not a snapshot.
	Temporary bool `json:"temporary,omitempty"`
}

func (r *Record) key() string { return fmt.Sprintf("%016x/%016x", uint64(r.Volume), r.Cut) }

// Version identifies the snapshot, whichever copy has it.
func (r *Record) Version() layout.Base { return layout.Base{Volume: r.Volume, Version: r.Cut} }

// in returns a copy of the record in state s.
func (r *Record) in(s State) *Record {
	next := *r
	next.State = s
	return &next
}

// Map returns the placement of the snapshot.
func (r *Record) Map(v *Volume) *layout.Map {
	m := *v.Map
	m.Size = r.Size
	m.Ranges = m.Ranges[:min(r.Ranges, len(m.Ranges))]
	return withoutCopysets(&m, r.Absent)
}

// Volume is a volume that has not been permanently deleted.
type Volume struct {
	Name, Serial string
	Map          *layout.Map
	// InTrash is true if the volume is deleted but can be undeleted.
	InTrash bool
	// Rests is true if its schedule takes no snapshots of it: it is in the trash, or its platform has deleted it.
	Rests bool
	// Bases are as in Record.
	Bases []layout.Base
	// MayHaveLost are the copysets in which a snapshot that is taken now may have lost blocks.
	MayHaveLost []layout.CopysetID
	// DataEnd is the end of the volume's data if a metadata restore left data beyond its size, and 0 otherwise.
	DataEnd int64
	// Reconciling is true after a metadata restore, until the volume has been compared with its copysets. No snapshot
	// may be deleted during that time.
	Reconciling bool
	// KeepBelow protects the snapshots from before a recent restore: no schedule deletes a cut with a lower number.
	KeepBelow uint64
	// Receiving is CloneState.Inbound.
	Receiving Inbound
	// Pinned are the versions that a move needs. Their deletion waits.
	Pinned []uint64
}

// Volumes provides access to volumes. The caller of each method holds the turn or the lock.
type Volumes interface {
	// Named returns a volume outside the trash, or an error.
	Named(name string) (*Volume, error)
	// Get returns a volume, or nil.
	Get(id layout.VolumeID) *Volume
	// Trashed returns the ids of the volumes in the trash.
	Trashed() []layout.VolumeID
	// Admit returns an error if the state of an existing volume forbids an operation.
	Admit(id layout.VolumeID, op Operation) error
	// Awaited reports whether a clone, rollback or fill from a snapshot is in progress.
	Awaited(b layout.Base) bool
}

// Options configure Snapshots.
type Options struct {
	Store    *metastore.Store
	Writer   *metastore.Writer
	Volumes  Volumes
	Copysets Copysets
	Log      *zap.Logger
	Now      func() time.Time
	// ClockInDoubt reports whether schedules have to wait for a few seconds, because Now may be wrong. It may be nil.
	ClockInDoubt func() bool
	// CheckShare returns an error if the owner of a volume may not take more of a limit. count returns how much one volume
	// has. The caller holds the turn or the lock. It may be nil.
	CheckShare func(volume layout.VolumeID, u Usage, count func(layout.VolumeID) int) error
	// CheckSpace returns an error if a snapshot of some volumes would make writes fail for lack of space. The caller holds the turn, and
	// not the lock. ConfirmSpace asks the disks once they have the snapshot. The caller holds neither. Both may be nil.
	CheckSpace   func(volumes []layout.VolumeID) error
	ConfirmSpace func(ctx context.Context, volumes []layout.VolumeID) error
	// Unreported returns the copysets whose chunkservers have yet to show that the metadata is current. It may be nil.
	Unreported func() map[layout.CopysetID]bool
}

// Usage is the use of a limit of the cluster.
type Usage struct {
	Used, Max int
	// What is a plural noun for what is counted, and Remedy says how to free some.
	What, Remedy string
}

// ids are the next free numbers.
type ids struct {
	Cut      uint64 `json:"cut"`
	Schedule uint64 `json:"schedule"`
}

// Snapshots holds the snapshots of all volumes. It is safe for concurrent use.
type Snapshots struct {
	Schedules *Schedules
	Holds     *Holds

	o       Options
	ids     *metastore.IDs[ids]
	creator *creator
	deleter *deleter

	mu struct {
		*sync.RWMutex // the Writer's
		volumes       map[layout.VolumeID]*list
		records       int
		// uses counts the volumes and snapshots that have each version among their bases.
		uses Uses
		// copies maps each volume that has moved to its copy, and owners is the inverse.
		copies, owners map[layout.VolumeID]layout.VolumeID
	}
}

// list holds the records of one volume.
type list struct {
	records []*Record // sorted by cut; replaced, never modified
	Summary
}

// Summary counts the records of a volume.
type Summary struct {
	// Records is the total; the other fields count the records in that state.
	Records, Ready, Cutting, Incomplete int
	// Recovered counts the records with that flag that are not being deleted.
	Recovered int
	// ForBackup counts the ready records with that flag, and Scheduled the other ready ones that a schedule has taken.
	ForBackup, Scheduled int
	// Changed is the time of the last change, or of the start of the term.
	Changed time.Time
	// Bases counts the versions that others inherit from, and Retained those of them whose snapshot is deleted. Gone is
	// true if their volume is permanently deleted.
	Bases, Retained int
	Gone            bool
}

// Open loads the records.
func Open(ctx context.Context, o Options) (*Snapshots, error) {
	if o.CheckShare == nil {
		o.CheckShare = func(layout.VolumeID, Usage, func(layout.VolumeID) int) error { return nil }
	}
	if o.Unreported == nil {
		o.Unreported = func() map[layout.CopysetID]bool { return nil }
	}
	s := &Snapshots{o: o}
	s.mu.RWMutex = &o.Writer.RWMutex
	s.mu.volumes = map[layout.VolumeID]*list{}
	s.mu.uses = Uses{}
	s.mu.copies = map[layout.VolumeID]layout.VolumeID{}
	s.mu.owners = map[layout.VolumeID]layout.VolumeID{}
	s.creator = newCreator(s)
	s.deleter = newDeleter(s)
	s.Schedules = newSchedules(s)
	s.Holds = newHolds(s)
	var err error
	if s.ids, err = metastore.LoadIDs(ctx, o.Store, "snapshots", ids{Cut: 1, Schedule: 1}); err != nil {
		return nil, err
	}
	err = metastore.LoadAll(ctx, o.Store, snapshotTable, func(_ string, r *Record) error {
		if r.State == Cutting {
			r.State = Deleting
			s.deleter.interrupted[r.Cut] = true
		}
		s.setLocked(r, true)
		return nil
	})
	return s, cmp.Or(err, s.Schedules.load(ctx), s.Holds.load(ctx))
}

// Run takes and deletes snapshots until ctx is done. It returns after all its goroutines have exited.
func (s *Snapshots) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{s.creator.run, s.deleter.run, s.Schedules.run, s.Holds.run} {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}

// RaiseNextCut raises the next cut number to at least above, for a caller that knows of lower numbers in use.
func (s *Snapshots) RaiseNextCut(x *metastore.Tx, above uint64) {
	ids := s.ids.In(x)
	ids.Cut = max(ids.Cut, above)
}

// Number allocates a number for a cut or a change of base.
func (s *Snapshots) Number(x *metastore.Tx) uint64 {
	ids := s.ids.In(x)
	ids.Cut++
	return ids.Cut - 1
}

// NextNumber returns a number above all that Number has returned for stored changes. The caller holds the turn.
func (s *Snapshots) NextNumber() uint64 { return s.ids.Next().Cut }

// Use updates the use counts when a record's bases change from was to now. The caller holds the Writer's lock.
func (s *Snapshots) Use(was, now []layout.Base) {
	s.mu.uses.Change(was, now)
	for _, b := range was {
		if l := s.mu.volumes[s.OwnerOf(b.Volume)]; l != nil && !s.mu.uses.Has(b) {
			l.Changed = s.o.Now()
		}
	}
}

// update makes a change of which gateways need not be notified.
func (s *Snapshots) update(ctx context.Context, f func(*metastore.Tx) error) error {
	return s.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		return f(x)
	})
}

// put adds a record to x.
func (s *Snapshots) put(x *metastore.Tx, r *Record) {
	x.Put(snapshotTable, r.key(), r)
	x.Apply(func() { s.setLocked(r, true) })
}

// forget adds the removal of a record to x.
func (s *Snapshots) forget(x *metastore.Tx, r *Record) {
	x.Delete(snapshotTable, r.key())
	x.Apply(func() { s.setLocked(r, false) })
}

// setLocked adds a record to memory or, if there is false, removes it.
func (s *Snapshots) setLocked(r *Record, there bool) {
	old := s.of(r.Volume)
	l := &list{records: slices.DeleteFunc(slices.Clone(old), func(o *Record) bool { return o.Cut == r.Cut })}
	if i := slices.IndexFunc(old, func(o *Record) bool { return o.Cut == r.Cut }); i >= 0 {
		defer s.Use(old[i].Bases, nil)
	}
	if there {
		s.Use(nil, r.Bases)
		i, _ := slices.BinarySearchFunc(l.records, r.Cut, func(o *Record, cut uint64) int { return cmp.Compare(o.Cut, cut) })
		l.records = slices.Insert(l.records, i, r)
	}
	l.Records = len(l.records)
	l.Changed = s.o.Now()
	for _, o := range l.records {
		if o.Recovered && o.State != Deleting {
			l.Recovered++
		}
		switch o.State {
		case Ready:
			l.Ready++
			if o.ForBackup {
				l.ForBackup++
			} else if o.Scheduled {
				l.Scheduled++
			}
		case Cutting:
			l.Cutting++
		case Incomplete:
			l.Incomplete++
		case Deleting:
		}
	}
	s.mu.records = s.mu.records + len(l.records) - len(old)
	s.mu.volumes[r.Volume] = l
	s.deleter.setLocked(r, there)
}

// The functions below read records. Their caller holds the turn or the lock.

// of returns the records of a volume, sorted by cut.
func (s *Snapshots) of(id layout.VolumeID) []*Record {
	if l := s.mu.volumes[id]; l != nil {
		return l.records
	}
	return nil
}

// checkShare returns an error if the owner of a volume may not have another snapshot.
func (s *Snapshots) checkShare(id layout.VolumeID) error {
	u := Usage{
		What: "snapshots", Used: s.mu.records, Max: clusterMax,
		Remedy: "delete some (ashlar volume snapshot list), or purge deleted volumes (ashlar volume purge)",
	}
	return s.o.CheckShare(id, u, func(id layout.VolumeID) int { return len(s.of(id)) })
}

// find returns the named snapshot of a volume, or nil.
func (s *Snapshots) find(id layout.VolumeID, name string) *Record {
	for _, r := range s.of(id) {
		if r.Name == name && r.State != Deleting {
			return r
		}
	}
	return nil
}

// Summary counts the records of a volume.
func (s *Snapshots) Summary(id layout.VolumeID) Summary { return s.summary(id, s.copyOf(id)) }

// summary counts the records of a volume, and the bases in a copy of it.
func (s *Snapshots) summary(id, copyID layout.VolumeID) (out Summary) {
	if l := s.mu.volumes[id]; l != nil {
		out = l.Summary
	}
	out.Bases = len(s.mu.uses[copyID])
	if out.Bases == 0 {
		return out
	}
	out.Retained, out.Gone = out.Bases, s.o.Volumes.Get(id) == nil
	for _, r := range s.of(id) {
		if r.State == Ready && s.mu.uses.Has(r.Base()) {
			out.Retained--
		}
	}
	return out
}

// Summaries counts the records of each volume that has or had any, or has a version that is a base. The keys are the
// ids of copies.
func (s *Snapshots) Summaries() map[layout.VolumeID]Summary {
	out := make(map[layout.VolumeID]Summary, len(s.mu.volumes))
	for id := range s.mu.volumes {
		out[s.copyOf(id)] = s.Summary(id)
	}
	for id := range s.mu.uses {
		out[id] = s.summary(s.OwnerOf(id), id)
	}
	return out
}

// NameOf returns VOLUME@NAME for a base, or "" if its snapshot or volume is deleted or has moved.
func (s *Snapshots) NameOf(b layout.Base) string {
	for _, r := range s.of(s.OwnerOf(b.Volume)) {
		if r.Cut != b.Version || r.State != Ready {
			continue
		}
		if v := s.o.Volumes.Get(r.Volume); v != nil && !v.InTrash {
			return v.Name + "@" + r.Name
		}
	}
	return ""
}

// freeName returns wanted as a snapshot name for some volumes, with a numeric suffix if any of them has it. The caller holds
// the turn or the lock.
func (s *Snapshots) freeName(wanted string, volumes ...layout.VolumeID) string {
	name := wanted
	for n := 2; slices.ContainsFunc(volumes, func(id layout.VolumeID) bool { return s.find(id, name) != nil }); n++ {
		name = fmt.Sprintf("%s-%d", wanted, n)
	}
	return name
}

// named looks up 1 to volumesMax volumes, and returns them sorted by id.
func (s *Snapshots) named(names []string) ([]*Volume, error) {
	switch {
	case len(names) == 0:
		return nil, apierr.New(apierr.Invalid, "the volume name is missing")
	case len(names) > volumesMax:
		return nil, apierr.New(apierr.Exhausted, "%d volumes were specified, but the limit per snapshot is %d: split them into several groups", len(names), volumesMax)
	}
	var out []*Volume
	for _, name := range names {
		v, err := s.o.Volumes.Named(name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(out, func(o *Volume) bool { return o.Map.Volume == v.Map.Volume }) {
			return nil, apierr.New(apierr.Invalid, "volume %q is specified twice", v.Name)
		}
		out = append(out, v)
	}
	slices.SortFunc(out, func(a, b *Volume) int { return cmp.Compare(a.Map.Volume, b.Map.Volume) })
	return out, nil
}

// ready returns the named snapshot of a volume, or an error if it is missing or not ready.
func (s *Snapshots) ready(v *Volume, name string) (*Record, error) {
	switch r := s.find(v.Map.Volume, name); {
	case r == nil:
		return nil, apierr.New(apierr.NotFound, "there is no snapshot %s@%s: see ashlar volume snapshot list %s", v.Name, name, v.Name)
	case r.State == Incomplete:
		return nil, apierr.New(apierr.Precondition, "snapshot %s@%s was found after a metadata restore, and some of its data may be gone: "+
			"delete it (ashlar volume snapshot delete %[1]s@%[2]s)", v.Name, name)
	case r.State != Ready:
		return nil, apierr.New(apierr.Precondition, "snapshot %s@%s is being taken: try again in a moment", v.Name, name)
	default:
		return r, nil
	}
}

// VolumeSnapshots is a volume with some of its records.
type VolumeSnapshots struct {
	*Volume
	Records []*Record
}

// List returns the snapshots of a volume. If name is empty, it returns all volumes that have snapshots, sorted by name.
func (s *Snapshots) List(name string) ([]VolumeSnapshots, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if name != "" {
		v, err := s.o.Volumes.Named(name)
		if err != nil {
			return nil, err
		}
		return []VolumeSnapshots{{v, withoutTemporary(s.of(v.Map.Volume))}}, nil
	}
	var out []VolumeSnapshots
	for id, l := range s.mu.volumes {
		if v, records := s.o.Volumes.Get(id), withoutTemporary(l.records); v != nil && !v.InTrash && len(records) > 0 {
			out = append(out, VolumeSnapshots{v, records})
		}
	}
	slices.SortFunc(out, func(a, b VolumeSnapshots) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

func withoutTemporary(records []*Record) []*Record {
	return slices.DeleteFunc(slices.Clone(records), func(r *Record) bool { return r.Temporary })
}

// Show returns a volume with all its records, and its named snapshot. together lists the other volumes with a snapshot
// from the same cut.
func (s *Snapshots) Show(volume, name string) (v VolumeSnapshots, r *Record, together []string, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v.Volume, err = s.o.Volumes.Named(volume); err != nil {
		return v, nil, nil, err
	}
	if r, err = s.ready(v.Volume, name); err != nil {
		return v, nil, nil, err
	}
	v.Records = s.of(r.Volume)
	for id := range maps.Keys(s.mu.volumes) {
		if o := s.find(id, name); id != r.Volume && o != nil && o.Cut == r.Cut {
			if other := s.o.Volumes.Get(id); other != nil && !other.InTrash {
				together = append(together, other.Name)
			}
		}
	}
	slices.Sort(together)
	return v, r, together, nil
}

// Placed returns the placement of a volume's snapshot from the given cut.
func (s *Snapshots) Placed(id layout.VolumeID, cut uint64) (*layout.Map, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v := s.o.Volumes.Get(id); v != nil && !v.InTrash {
		for _, r := range s.of(id) {
			if r.Cut == cut && r.State == Ready {
				return r.Map(v), nil
			}
		}
	}
	return nil, apierr.New(apierr.NotFound, "volume %d no longer has snapshot number %d: it was deleted", id, cut)
}
