package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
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
)

// Differ compares versions. *Replicas implements it.
type Differ interface {
	Diff(ctx context.Context, from, to Version, offset int64) ([]Range, int64, error)
}

// Flatten starts copying a volume's inherited data into it, or cancels that. It does nothing to a volume without a
// base.
func (c *Clones) Flatten(ctx context.Context, name string, cancel bool) (id layout.VolumeID, err error) {
	err = c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		v, err := c.o.Volumes.Named(name)
		if err != nil {
			return err
		}
		id, x.Quiet = v.Map.Volume, true
		switch err := CheckUsable(name, &v.CloneState); {
		case err != nil:
			return err
		case cancel && v.Work.Kind != WorkFlatten:
			return apierr.New(apierr.Precondition, "volume %q is not being flattened", name)
		case cancel && v.Work.Done >= v.Origin.Size && c.Errors()[id] == "":
			return apierr.New(apierr.Precondition, "all data of volume %q has been copied, and the flatten will finish as soon as its copysets respond", name)
		case cancel:
			v.Work = Work{}
		case v.Work.Kind == WorkFlatten || !v.Origin.Base().Is():
			return nil
		default:
			v.Work = Work{Kind: WorkFlatten, StartedUnixMs: c.o.Now().UnixMilli()}
		}
		c.o.Volumes.Put(x, id, CloneChange{State: v.CloneState})
		return nil
	})
	return id, err
}

// flatten runs the next step of a flatten. It calls going whenever data has been copied.
func (c *Clones) flatten(ctx context.Context, v *CloneVolume, maps Differ, going func()) error {
	if v.Work.Done >= v.Origin.Size {
		return c.detach(ctx, v)
	}
	select {
	case c.flattens <- struct{}{}:
		defer func() { <-c.flattens }()
	case <-ctx.Done():
		return ctx.Err()
	}
	base := v.Origin.Placed(v.Map)
	if len(without(base.Copysets(), v.Origin.Absent...)) == 0 { // salvages have left no copyset with the base
		return c.filled(ctx, v, v.Origin.Size)
	}
	stripe := int64(base.ChunkSize) * int64(base.StripeCount)
	data, next, err := maps.Diff(ctx, Version{}, Version{Cut: v.Origin.Base().Version, Map: base}, v.Work.Done/stripe*stripe)
	if err != nil {
		return err
	}
	todo, err := windows(slices.DeleteFunc(data, func(r Range) bool { return r.Lost }), v.Work.Done) // DETACH leaves them lost
	if err != nil {
		return err
	}
	own := *v.Map
	own.Size = max(own.Size, base.Size) // after a metadata restore the volume may inherit data beyond its size
	for ; len(todo) > 0; going() {
		if disk := c.o.Volumes.FullDisk(base.Copysets()); disk != 0 {
			return fmt.Errorf("the disk of chunkserver %d is more than %d %% full", disk, placement.FullShare)
		}
		if todo, err = c.fill(ctx, &own, todo); err == nil && len(todo) > 0 {
			err = c.filled(ctx, v, todo[0].offset)
		}
		if err != nil {
			return err
		}
	}
	return c.filled(ctx, v, next)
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
				out[k].length, out[k].data = at+n-out[k].offset, out[k].data+n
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
	began, data := time.Now(), int64(0)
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
		pause(ctx, time.Duration(data)*time.Second/fillRate-time.Since(began))
	}
	return todo, g.Wait()
}

// padToBlock returns a copy of m with its size rounded up to a whole block.
func padToBlock(m *layout.Map) *layout.Map {
	whole := *m
	whole.Size = (m.Size + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
	return &whole
}

// filled records the progress.
func (c *Clones) filled(ctx context.Context, v *CloneVolume, offset int64) error {
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) { x.Quiet, next.State.Work.Done = true, offset })
}

// detach removes the base in all copysets, and then finishes the flatten.
func (c *Clones) detach(ctx context.Context, v *CloneVolume) error {
	err := askCopysets(ctx, v.Map.Copysets(), stepMax, func(ctx context.Context, id layout.CopysetID) error {
		return c.o.Copysets.Detach(ctx, id, v.Map.Volume, v.Origin.Number)
	})
	if err != nil {
		return err
	}
	return c.advance(ctx, v, func(x *metastore.Tx, next *CloneChange) {
		x.Quiet, next.State.Origin, next.State.Work = true, Origin{}, Work{}
	})
}
