package snapshots

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on imports.
const (
	importPiecesMax = 256
	importBytesMax  = 4 << 20
	// importConcurrency is the number of writes in flight per call.
	importConcurrency = 32
	// outcomesKept is the number of writes whose outcomes the copysets remember.
	outcomesKept = 1024
)

// importer is the initiator id used by imports. It is never assigned to a host.
// This is hidden state: see metaserver/DESIGN.md.
const importer = ^layout.InitiatorID(0)

// ErrStaleWrite means that a Write arrived after too many later ones, and had no effect.
var ErrStaleWrite = errors.New("the write's sequence number is too old for its copyset")

// ErrNoSpace means that a Write or a Fill had no effect for lack of space. A later one may succeed.
var ErrNoSpace = fmt.Errorf("waiting for space: one of its disks has reached %d %%, and the rest is left to hosts", placement.JobShare)

// ImportPiece is data of a volume, in whole blocks.
type ImportPiece struct {
	Offset int64
	Data   []byte
	CRCs   []uint32
}

// ChunkWrite is a write within one chunk. Without Data it writes zeroes.
type ChunkWrite struct {
	layout.Extent
	Data          []byte
	CRCs          []uint32
	Initiator     layout.InitiatorID
	Epoch         layout.Epoch
	Access        layout.AccessGeneration
	Seq, LowWater layout.Seq
}

// Imports fills new volumes with data. It is safe for concurrent use.
type Imports struct {
	o *CloneOptions
	// seq is the number of the last write.
	seq    atomic.Uint64
	grants grants
}

// importing returns a volume that is being imported. The caller holds the turn or the lock.
func (c *Imports) importing(id layout.VolumeID) (*CloneVolume, error) {
	v := c.o.Volumes.Get(id)
	if v == nil {
		return nil, errImportDeleted(id)
	}
	if err := c.o.Volumes.Admit(id, OpImport); err != nil {
		return nil, err
	}
	switch {
	case v.Work.Kind != WorkImport:
		return nil, apierr.New(apierr.Precondition, "volume %q is not being imported", v.Name)
	case v.InTrash:
		return nil, errImportDeleted(id)
	case v.Failure != "":
		return nil, apierr.New(apierr.Precondition, "the import of volume %q cannot finish: %s. Delete the volume (ashlar volume delete %[1]s --now), "+
			"and import it again", v.Name, v.Failure)
	default:
		return v, nil
	}
}

func errImportDeleted(id layout.VolumeID) error {
	return apierr.New(apierr.NotFound, "volume %d was deleted during its import", id)
}

// Volume returns a volume that is being imported.
func (c *Imports) Volume(id layout.VolumeID) (*CloneVolume, error) {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	return c.importing(id)
}

// Write writes pieces of a volume that is being imported. Finishing the import raises the access generation, so a
// delayed write never overwrites a host's data.
func (c *Imports) Write(ctx context.Context, id layout.VolumeID, pieces []ImportPiece) error {
	v, err := c.Volume(id)
	if err != nil {
		return err
	}
	var writes []*ChunkWrite
	total := 0
	for i, p := range pieces {
		extents, ok := padToBlock(v.Map).Split(nil, p.Offset, int64(len(p.Data)))
		total += len(p.Data)
		if !ok || i >= importPiecesMax || total > importBytesMax || p.Offset%layout.BlockSize != 0 || len(p.Data) != len(p.CRCs)*layout.BlockSize {
			return apierr.New(apierr.Invalid, "cannot write %d bytes at offset %d: send at most %d pieces of whole blocks within the volume, each block with "+
				"its checksum, and at most %s in total", len(p.Data), p.Offset, importPiecesMax, format.ExactSize(importBytesMax))
		}
		if bad := layout.VerifyBlocks(p.Data, p.CRCs); bad >= 0 {
			return apierr.New(apierr.Invalid, "the block at offset %d was corrupted in transit", p.Offset+int64(bad)*layout.BlockSize)
		}
		for _, e := range extents {
			n := e.Length / layout.BlockSize
			writes = append(writes, &ChunkWrite{Extent: e, Data: p.Data[:e.Length], CRCs: p.CRCs[:n], Initiator: importer, Epoch: c.o.Epoch, Access: v.Access})
			p.Data = p.Data[e.Length:]
			p.CRCs = p.CRCs[n:]
		}
	}
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(importConcurrency)
	for _, w := range writes {
		g.Go(func() error { return copysetFailure(w.Copyset, c.write(inner, w)) })
	}
	switch err := g.Wait(); {
	case errors.Is(err, ErrNoSpace):
		return apierr.New(apierr.Exhausted, "%v", err)
	case err != nil && ctx.Err() == nil:
		return apierr.New(apierr.Precondition, "cannot write to volume %q: %v", v.Name, err)
	}
	return ctx.Err()
}

// write sends a write with a fresh sequence number.
func (c *Imports) write(ctx context.Context, w *ChunkWrite) (err error) {
	for err = ErrStaleWrite; errors.Is(err, ErrStaleWrite) && ctx.Err() == nil; {
		w.LowWater = layout.Seq(c.seq.Add(1))
		w.Seq = w.LowWater + outcomesKept
		err = c.o.Copysets.Write(ctx, w)
	}
	return err
}

// Finish makes an imported volume available to hosts. It does nothing if the volume is not being imported.
func (c *Imports) Finish(ctx context.Context, id layout.VolumeID) error {
	replaced := c.tryTrace(ctx, id)
	return c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		if v := c.o.Volumes.Get(id); v != nil && v.Work.Kind != WorkImport && v.Inbound.Kind == "" {
			return nil
		}
		v, err := c.importing(id)
		if err != nil {
			return err
		}
		c.o.Snapshots.RaiseNextCut(x, firstNumber+1)
		v.Work = Work{}
		v.Replaced = replaced
		c.o.Volumes.Put(x, id, CloneChange{State: v.CloneState, Fence: true})
		return nil
	})
}

// tryTrace leaves a trace of the end of an import in the logs of all copysets: the DROP of a version that never existed. If
// one of them does not respond, the import finishes without it.
func (c *Imports) tryTrace(ctx context.Context, id layout.VolumeID) Replacement {
	c.o.Writer.RLock()
	v, err := c.importing(id)
	c.o.Writer.RUnlock()
	if err != nil || v.Reconciling { // after a restore the import may have finished long ago
		return Replacement{}
	}
	if c.Trace(ctx, v.Map) != nil {
		return Replacement{}
	}
	return Imported(v.Map)
}

// Trace sends the DROP that tryTrace describes.
// This is hidden state: see metaserver/DESIGN.md.
func (c *Imports) Trace(ctx context.Context, m *layout.Map) error {
	return askCopysets(ctx, m.Copysets(), reachMax, func(ctx context.Context, in layout.CopysetID) error {
		return c.o.Copysets.Step(ctx, in, cut.Drop, firstNumber, []layout.VolumeID{m.Volume})
	})
}

// Imported returns the Replacement of a volume after Trace.
func Imported(m *layout.Map) Replacement { return Replacement{firstNumber, len(m.Ranges)} }
