package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A salvaged copyset is empty, or has the state of some earlier time. Salvaged makes it match the metadata again:
//
//	the copyset missed            it gets
//	everything (no survivor)      a lost base for the content, and a lost version for each snapshot
//	a snapshot                    a lost version
//	the end of a write barrier    KEEP
//	a clone or a rollback         the REBASE, or a lost base if the snapshot is gone or the volume was flattened since
//	the end of an import          a lost base
//	part of a flatten             the flatten again, from the start
//	the start of a fill           its LOSE, or a lost base if the fill has ended
//	part of a fill                the fill again, from the start. After its end, the unfilled blocks count as lost
//	the deletion of a snapshot    DROP
//
// Invariants:
//
//  1. Afterwards the copyset has a version for each snapshot, so no other operation needs a rule for salvages.
//  2. While the copyset is closed it accepts only these steps, and cannot be inspected by others. No waiting operation
//     takes a snapshot of missing data or detaches a base too early, and no reconciliation draws conclusions.
//  3. Each step has the number of the step that was missed, so it does nothing if it is repeated or arrives late.
//  4. The content of a survivor is replaced only if the metadata proves that it missed a replacement.

// firstNumber is the number of a replacement that precedes all snapshots and REBASEs of a volume.
const firstNumber = 1

// Salvage describes a copyset that has been salvaged and is still closed.
type Salvage struct {
	Copyset layout.CopysetID
	// Number is the number of the salvage. Empty means that no replica has survived.
	Number uint64
	Empty  bool
	// Volumes are the volumes that are placed in the copyset, including those in the trash.
	Volumes []layout.VolumeID
}

// Inspector reads the state of a closed copyset. *Replicas implements it.
type Inspector interface {
	InspectClosed(ctx context.Context, c layout.CopysetID) (Inventory, error)
}

// SalvageStep is a request to a closed copyset, for one volume.
type SalvageStep struct {
	Volume layout.VolumeID
	Number uint64
	// Cut is cut.Keep or cut.Drop. If it is 0, the step is a REBASE onto Base, or a LOSE if Base is lost.
	Cut  cut.Step
	Base layout.Base
}

// salvager runs a Salvage.
type salvager struct {
	Salvage
	c *Clones
}

// salvagedVolume is the metadata of a volume at one instant.
type salvagedVolume struct {
	*CloneVolume
	records []*Record
}

// Salvaged brings the snapshots and bases in a salvaged copyset in line with the metadata, and records what is lost. It
// can be repeated. It must be called before volumes are deleted there, because a clone may need their snapshots. The
// caller holds neither the turn nor the lock.
func (c *Clones) Salvaged(ctx context.Context, replicas Inspector, q Salvage) error {
	s := &salvager{q, c}
	// A clone has a higher id than its source. A volume that was rolled back to a later one's snapshot may come first, and is lost
	// where that snapshot is missing. All versions that are deleted stay until the clones have their bases.
	for _, pass := range []func(context.Context, *salvagedVolume, Inventory) error{s.replay, s.drop, s.record} {
		inv, err := replicas.InspectClosed(ctx, q.Copyset)
		if err != nil {
			return err
		}
		for _, id := range slices.Sorted(slices.Values(q.Volumes)) {
			c.o.Writer.RLock()
			v := &salvagedVolume{c.o.Volumes.Get(id), c.o.Snapshots.of(id)}
			c.o.Writer.RUnlock()
			if v.CloneVolume == nil || inv[v.Map.CopyID()][q.Copyset].Access == layout.DeletedAccess || !slices.Contains(v.Map.Copysets(), q.Copyset) {
				continue
			}
			if err := pass(ctx, v, inv); err != nil && c.get(id) != nil {
				return fmt.Errorf("volume %q: %w", v.Name, err)
			}
		}
	}
	return nil
}

// send sends a step. It returns ErrNoVersion as it is.
func (s *salvager) send(ctx context.Context, step SalvageStep) error {
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	err := s.c.o.Copysets.Salvage(ctx, s.Copyset, s.Number, step)
	if errors.Is(err, ErrNoVersion) {
		return err
	}
	return copysetFailure(s.Copyset, err)
}

// replay sends the steps that the copyset missed. With a survivor they go in the order of their numbers, so that
// CopysetState.Last still shows what is missing after an interruption.
func (s *salvager) replay(ctx context.Context, v *salvagedVolume, inv Inventory) error {
	in := inv[v.Map.CopyID()][s.Copyset]
	number := s.replaced(v.CloneVolume)
	missed := !s.Empty && in.Last < number
	for _, r := range v.records {
		if missed && r.Cut > number {
			if err := s.replace(ctx, v.CloneVolume, number); err != nil {
				return err
			}
			missed = false
		}
		m := r.Map(v.Volume)
		have, ok := in.Versions[r.Cut]
		if r.State != Ready || have.Kept || !slices.Contains(m.Copysets(), s.Copyset) {
			continue
		}
		step := SalvageStep{Volume: m.CopyID(), Number: r.Cut, Cut: cut.Keep}
		if !ok {
			step.Cut = 0
			step.Base = layout.LostVersionBase(m)
		}
		// A copyset that has used the number has dropped the version, and the metadata is from an older backup.
		if err := s.send(ctx, step); err != nil && !errors.Is(err, ErrNoVersion) {
			return err
		}
	}
	switch {
	case s.Empty:
		return s.lose(ctx, v.CloneVolume, max(number, firstNumber))
	case missed:
		return s.replace(ctx, v.CloneVolume, number)
	}
	return nil
}

// replaced returns the number of the last replacement of the volume's content that the copyset must have seen, or 0.
func (s *salvager) replaced(v *CloneVolume) uint64 {
	switch r, o := v.Replaced, &v.Origin; {
	case r.Number >= o.Number && inRanges(v.Map, r.Ranges, s.Copyset):
		return r.Number
	case r.Number < o.Number && inRanges(v.Map, o.Ranges, s.Copyset) && !slices.Contains(o.Absent, s.Copyset):
		return o.Number // the origin is from an old record, or from a metadata restore
	}
	return 0
}

// inRanges reports whether a copyset is in the first n ranges of a placement.
func inRanges(m *layout.Map, n int, c layout.CopysetID) bool {
	return slices.ContainsFunc(m.Ranges[:min(n, len(m.Ranges))], func(r layout.Range) bool { return slices.Contains(r.Copysets, c) })
}

// replace repeats the REBASE with the given number. If its base is no longer known or stored, the content is lost.
func (s *salvager) replace(ctx context.Context, v *CloneVolume, number uint64) error {
	if o := &v.Origin; o.Number == number && o.Fill != nil {
		return s.send(ctx, SalvageStep{Volume: v.Map.CopyID(), Number: number, Base: layout.UnfilledBase(o.FillMap(v.Map))})
	}
	if o := &v.Origin; o.Number == number && o.Base().Is() {
		step := SalvageStep{Volume: v.Map.CopyID(), Number: number}
		if inRanges(v.Map, o.Ranges, s.Copyset) {
			step.Base = o.Base()
		}
		if err := s.send(ctx, step); !errors.Is(err, ErrNoVersion) {
			return err
		}
	}
	return s.lose(ctx, v, number)
}

// lose marks the volume's content in the copyset as lost.
func (s *salvager) lose(ctx context.Context, v *CloneVolume, number uint64) error {
	m := *v.Map
	m.Size = max(m.Size, v.DataEnd)
	return s.send(ctx, SalvageStep{Volume: m.CopyID(), Number: number, Base: layout.LostBase(&m)})
}

// drop drops the versions whose snapshots were deleted.
func (s *salvager) drop(ctx context.Context, v *salvagedVolume, inv Inventory) error {
	id := v.Map.CopyID()
	numbers := slices.DeleteFunc(slices.Sorted(maps.Keys(inv[id][s.Copyset].Versions)), func(n uint64) bool {
		return slices.ContainsFunc(v.records, func(r *Record) bool { return r.Cut == n && r.State != Deleting })
	})
	if v.Reconciling {
		// The metadata may lack snapshots, so none is dropped. Those that the copyset missed must not look as if it had
		// joined the volume later, with zeroes in their place. A new number rules that out.
		err := s.c.o.Snapshots.update(ctx, func(x *metastore.Tx) error {
			numbers = []uint64{s.c.o.Snapshots.Number(x)}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, n := range numbers {
		if err := s.send(ctx, SalvageStep{Volume: id, Number: n, Cut: cut.Drop}); err != nil {
			return err
		}
	}
	return nil
}

// record stores what the copyset has lost, and corrects the volume's operation in progress.
func (s *salvager) record(ctx context.Context, was *salvagedVolume, inv Inventory) error {
	id := was.Map.Volume
	snapshots := s.c.o.Snapshots
	in := inv[was.Map.CopyID()][s.Copyset]
	for part := range slices.Chunk(was.records, volumesMax) {
		err := snapshots.update(ctx, func(x *metastore.Tx) error {
			for _, r := range part {
				r = snapshots.numbered(id, r.Cut)
				if r != nil && r.State == Ready && in.Versions[r.Cut].Lost && !slices.Contains(r.Lost, s.Copyset) {
					next := *r
					next.Lost = union(r.Lost, s.Copyset)
					snapshots.put(x, &next)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return snapshots.update(ctx, func(x *metastore.Tx) error {
		v := s.c.o.Volumes.Get(id)
		switch {
		case v == nil:
			return nil
		case in.Last < s.replaced(v):
			return errors.New("its clone or rollback has just finished")
		case in.Lost, v.Unsupplied(in):
			v.Lost = union(v.Lost, s.Copyset)
		}
		v.RestartFill()
		if w := &v.Work; w.Kind == WorkImport && v.Inbound.Kind == "" {
			v.Failure = fmt.Sprintf("copyset %d was salvaged during the import, and may have lost some of it", s.Copyset)
		} else {
			s.inherit(v, inv)
			if w.Kind != "" {
				w.StartedUnixMs++ // restarts the job, which may rely on earlier responses of the copyset
			}
		}
		s.c.o.Volumes.Put(x, id, CloneChange{State: v.CloneState})
		x.Apply(func() { s.c.Losses.changed(id) })
		return nil
	})
}

// inherit makes the volume's origin say whether the copyset has its base, and has a flatten copy what the copyset may
// still inherit.
func (s *salvager) inherit(v *CloneVolume, inv Inventory) {
	in := inv[v.Map.CopyID()][s.Copyset]
	o := &v.Origin
	w := &v.Work
	others := slices.DeleteFunc(v.Map.Copysets(), func(c layout.CopysetID) bool { return c == s.Copyset })
	switch {
	case !in.Base.Is():
		if o.Base().Is() && inRanges(v.Map, o.Ranges, s.Copyset) {
			o.Absent = union(o.Absent, s.Copyset)
		}
	case in.Base == o.Base():
		if (w.Kind == WorkFlatten || w.Flattening) && w.Done >= o.Size {
			o.Absent = others // they are filled, and may have dropped the base
		}
		o.Absent = without(o.Absent, s.Copyset)
		w.Done = 0
	case !o.Base().Is() && !v.Filling() && !v.Reconciling && w.Kind != WorkClone: // the flatten has finished everywhere else
		*o = Origin{
			Bases: slices.Concat([]layout.Base{in.Base}, inv.Bases(in.Base)), Name: cmp.Or(s.c.o.Snapshots.NameOf(in.Base), fmt.Sprint("snapshot number ", in.Base.Version)),
			Size: max(v.Map.Size, v.DataEnd), Ranges: len(v.Map.Ranges), Absent: others, Number: in.Rebased,
		}
		w.Flattening = w.Kind == WorkRollback
		if w.Kind == "" {
			*w = Work{Kind: WorkFlatten, StartedUnixMs: s.c.o.Now().UnixMilli()}
		}
	}
}

// union returns a sorted copy of a list of copysets, with more of them. It is nil if there are none.
func union(list []layout.CopysetID, more ...layout.CopysetID) []layout.CopysetID {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, more))))
}

// without is like union, but removes copysets.
func without(list []layout.CopysetID, gone ...layout.CopysetID) []layout.CopysetID {
	return union(slices.DeleteFunc(slices.Clone(list), func(c layout.CopysetID) bool { return slices.Contains(gone, c) }))
}
