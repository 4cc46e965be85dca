package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// fillMax is the maximum size of one FILL, in bytes. fillConcurrency is the number of FILLs in flight.
	fillMax         = 1 << 20
	fillConcurrency = 4
	// fillRate throttles a flatten, in bytes of inherited data per second, because hosts use the same disks.
	fillRate = 64 << 20
	// recordEvery is the interval at which progress is stored.
	recordEvery = time.Second
	// countMax bounds the count of the inherited data in the call that starts a flatten.
	countMax = 2 * time.Second
)

// Differ compares versions. *Replicas implements it.
type Differ interface {
	Diff(ctx context.Context, from, to Version, offset int64) ([]Range, int64, error)
}

// Flatten starts copying a volume's inherited data into it, or cancels that. It does nothing to a volume without a
// base. It refuses a flatten that does not fit, if maps is not nil and the data can be counted in time.
func (c *Clones) Flatten(ctx context.Context, name string, cancel bool, maps Differ) (id layout.VolumeID, err error) {
	var left uncopied
	if !cancel && maps != nil {
		left.bytes = c.countInTime(ctx, name, maps)
	}
	err = c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		v, err := c.o.Volumes.Named(name, OpFlatten)
		if err != nil {
			return err
		}
		id = v.Map.Volume
		x.Quiet = true
		switch {
		case cancel && v.Work.Kind != WorkFlatten:
			return apierr.New(apierr.Precondition, "volume %q is not being flattened", name)
		case cancel && v.Work.Done >= v.Origin.Size && c.Errors()[id] == "":
			return apierr.New(apierr.Precondition, "all data of volume %q has been copied, and the flatten will finish as soon as its copysets respond", name)
		case cancel:
			v.Work = Work{}
		case v.Work.Kind == WorkFlatten || !v.Origin.Base().Is():
			return nil
		default:
			if err := c.o.Volumes.AdmitFlatten(id, left.bytes); err != nil {
				return err
			}
			v.Work = Work{Kind: WorkFlatten, StartedUnixMs: c.o.Now().UnixMilli(), Bytes: left.total()}
		}
		c.o.Volumes.Put(x, id, CloneChange{State: v.CloneState})
		return nil
	})
	return id, err
}

// countInTime returns what a new flatten has to copy in each copyset, or nil.
func (c *Clones) countInTime(ctx context.Context, name string, maps Differ) map[layout.CopysetID]uint64 {
	c.o.Writer.RLock()
	v, err := c.o.Volumes.Named(name, OpFlatten)
	c.o.Writer.RUnlock()
	if err != nil || v.Work.Kind == WorkFlatten || !v.Origin.Base().Is() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, countMax)
	defer cancel()
	bytes, _ := CountInherited(ctx, maps, v.Origin.Inherited(v.Map), 0) // the flatten counts again, and waits if need be
	return bytes
}

// flatten runs the next step of a flatten. It calls going whenever data has been copied.
func (c *Clones) flatten(ctx context.Context, v *CloneVolume, maps Differ, left *uncopied, going func()) error {
	if v.Work.Done >= v.Origin.Size {
		return c.detach(ctx, v)
	}
	select {
	case c.flattens <- struct{}{}:
		defer func() { <-c.flattens }()
	case <-ctx.Done():
		return ctx.Err()
	}
	base := v.Origin.Inherited(v.Map)
	done := v.Work.Done
	if len(without(base.Map.Copysets(), v.Origin.Absent...)) == 0 { // salvages have left no copyset with the base
		return c.filled(ctx, v, v.Origin.Size, 0)
	}
	if err := c.fits(ctx, v, maps, base, done, left); err != nil {
		return err
	}
	data, next, err := maps.Diff(ctx, Version{}, base, stripeStart(base.Map, done))
	if err != nil {
		return err
	}
	data = slices.DeleteFunc(data, func(r Range) bool { return r.Lost }) // DETACH leaves them lost
	todo, err := windows(data, done)
	if err != nil {
		return err
	}
	own := *v.Map
	own.Size = max(own.Size, base.Map.Size) // after a metadata restore the volume may inherit data beyond its size
	for {
		if todo, err = c.fill(ctx, &own, todo); err != nil {
			return err
		}
		reached := next
		if len(todo) > 0 {
			reached = todo[0].offset
		}
		for id, bytes := range byCopyset(base.Map, replicas.Within(data, done, reached)) {
			left.bytes[id] -= min(bytes, left.bytes[id])
		}
		done = reached
		err = c.filled(ctx, v, reached, left.total())
		if err != nil || len(todo) == 0 {
			return err
		}
		going()
		if err := c.fits(ctx, v, maps, base, done, left); err != nil {
			return err
		}
	}
}

// uncopied is the data that a flatten still has to copy.
type uncopied struct {
	// bytes is an upper bound for each copyset, because hosts may have overwritten data since it was counted.
	bytes map[layout.CopysetID]uint64
	// recount is the earliest time of the next count.
	recount time.Time
}

func (u *uncopied) total() (sum uint64) {
	for _, bytes := range u.bytes {
		sum += bytes
	}
	return sum
}

// fits returns an error if the data that is inherited from offset on does not fit on the disks. Copying only a part of
// it would free nothing, and take the space that hosts need.
func (c *Clones) fits(ctx context.Context, v *CloneVolume, maps Differ, base Version, offset int64, left *uncopied) error {
	short := c.o.Volumes.CheckFlatten(v.Map.Volume, left.bytes)
	began := time.Now()
	if left.bytes != nil && (short == nil || !began.After(left.recount)) {
		return short
	}
	bytes, err := CountInherited(ctx, maps, base, offset)
	if err != nil {
		return err
	}
	*left = uncopied{bytes, time.Now().Add(min(goodShare*time.Since(began), goodMax))}
	return c.o.Volumes.CheckFlatten(v.Map.Volume, bytes)
}

// Inherited returns the base of a volume with the placement m, for finding the blocks that the volume still inherits.
func (o *Origin) Inherited(m *layout.Map) Version {
	return Version{Cut: o.Base().Version, Map: o.Placed(m), Inheritor: m.CopyID(), Rebased: o.Number}
}

// CountInherited returns the bytes that a flatten from offset on has to copy in each copyset, at most. base is from
// Origin.Inherited.
func CountInherited(ctx context.Context, maps Differ, base Version, offset int64) (map[layout.CopysetID]uint64, error) {
	sum := map[layout.CopysetID]uint64{}
	for at := stripeStart(base.Map, offset); at < base.Map.Size; {
		data, next, err := maps.Diff(ctx, Version{}, base, at)
		if err != nil {
			return nil, err
		}
		for id, bytes := range byCopyset(base.Map, replicas.Within(data, offset, next)) {
			sum[id] += bytes
		}
		at = next
	}
	return sum, nil
}

// stripeStart returns the start of the stripe that contains an offset.
func stripeStart(m *layout.Map, offset int64) int64 {
	return offset - offset%(int64(m.ChunkSize)*int64(m.StripeCount))
}

// byCopyset returns the bytes of data that some ranges have in each copyset.
func byCopyset(m *layout.Map, data []Range) map[layout.CopysetID]uint64 {
	out := map[layout.CopysetID]uint64{}
	var extents []layout.Extent
	for _, r := range data {
		if r.Lost || !r.Data {
			continue
		}
		extents, _ = m.Split(extents[:0], r.Offset, r.Length) // fill reports a range beyond the end
		for _, e := range extents {
			out[e.Copyset] += uint64(e.Length)
		}
	}
	return out
}

// window is a range of a volume that takes one FILL per chunk. data is the amount of inherited data in it. All fields
// are in bytes.
type window struct{ offset, length, data int64 }

// windows returns windows that cover the data starting at offset from. It rejects ranges that are not ascending,
// because it would skip some of their data, which DETACH would then lose.
func windows(data []Range, from int64) (out []window, err error) {
	for i, c := range data {
		if c.Length <= 0 || i > 0 && c.Offset < data[i-1].Offset+data[i-1].Length {
			return nil, fmt.Errorf("the copysets report overlapping data in the base at offset %d", c.Offset)
		}
		end := (c.Offset + c.Length + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
		for at := max(c.Offset, from); at < end; {
			n := min(end-at, fillMax-at%fillMax)
			if k := len(out) - 1; k >= 0 && out[k].offset/fillMax == at/fillMax {
				out[k].length = at + n - out[k].offset
				out[k].data += n
			} else {
				out = append(out, window{at, n, n})
			}
			at += n
		}
	}
	return out, nil
}

// fill fills windows for the duration of recordEvery, and returns the remaining ones.
func (c *Clones) fill(ctx context.Context, m *layout.Map, todo []window) ([]window, error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fillConcurrency)
	began := time.Now()
	data := int64(0)
	for ; len(todo) > 0 && ctx.Err() == nil && time.Since(began) < recordEvery; todo = todo[1:] {
		extents, ok := padToBlock(m).Split(nil, todo[0].offset, todo[0].length)
		if !ok {
			return nil, errors.Join(g.Wait(), fmt.Errorf("the base has data at offset %d, beyond the end of the volume", todo[0].offset))
		}
		for _, e := range extents {
			g.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, stepMax)
				defer cancel()
				return copysetFailure(e.Copyset, c.o.Copysets.Fill(ctx, e))
			})
		}
		data += todo[0].data
		_ = wait.Sleep(ctx, time.Duration(data)*time.Second/fillRate-time.Since(began))
	}
	return todo, g.Wait()
}

// padToBlock returns a copy of m with its size rounded up to a whole block.
func padToBlock(m *layout.Map) *layout.Map {
	whole := *m
	whole.Size = (m.Size + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
	return &whole
}

// filled records the progress, and the bytes that are left to copy.
func (c *Clones) filled(ctx context.Context, v *CloneVolume, offset int64, left uint64) error {
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) {
		x.Quiet = true
		next.State.Work.Done = offset
		next.State.Work.Bytes = left
	})
}

// detach removes the base in all copysets, and then finishes the flatten or the fill.
func (c *Clones) detach(ctx context.Context, v *CloneVolume) error {
	err := askCopysets(ctx, v.Map.Copysets(), stepMax, func(ctx context.Context, id layout.CopysetID) error {
		return c.o.Copysets.Detach(ctx, id, v.Map.CopyID(), v.Origin.Number)
	})
	if err != nil {
		return err
	}
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) {
		x.Quiet = !v.Filling()
		next.State.Origin = Origin{}
		next.State.Work = Work{}
	})
}
