package gotgt

import (
	"context"
	"errors"
	"hash/fnv"
	"math/bits"
	"time"

	"github.com/gostor/gotgt/pkg/api"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

// operationTimeout limits one operation. gotgt does not pass aborts on, so an operation has to end before its host
// gives up on it. Linux does that after 30 s.
const operationTimeout = 20 * time.Second

// BackingStore returns the volume as a backing store for [Serve], or for gotgt's scsi.RegisterBackingStore. The store
// ignores its path, and sets the block size and the identifier of the logical unit that opens it.
//
// It also corrects that unit's commands. Failed I/O ends with CHECK CONDITION, at the latest after 20 s. Commands that
// gotgt would acknowledge without doing their work, such as WRITE SAME and reservations, are rejected.
func (v *Volume) BackingStore() api.BackingStore {
	hash := fnv.New64a()
	_, _ = hash.Write(v.opened.volume.GetNaa()) // it never fails
	return &store{
		log: v.log, handle: v.handle, size: uint64(v.opened.placement.Size),
		blockShift: uint(bits.TrailingZeros32(v.opened.volume.GetLogicalBlock())), identifier: hash.Sum64() >> 4,
	}
}

// store implements api.BackingStore. It is safe for concurrent use.
type store struct {
	log    *zap.Logger
	handle *volume.Handle
	// size is in bytes, and a logical block has 1<<blockShift bytes.
	size       uint64
	blockShift uint
	// identifier has the 60 bits of the unit's NAA. Hosts take units with the same one for paths to one disk.
	identifier uint64
}

// Open adapts a new logical unit to the volume.
func (s *store) Open(unit *api.SCSILu, _ string) error {
	unit.BlockShift = s.blockShift
	unit.UUID = s.identifier
	engine := unit.PerformCommand
	unit.PerformCommand = func(target int, cmd *api.SCSICommand) api.SAMStat { return s.perform(engine, target, cmd) }
	return nil
}

// Init, Exit and Close do nothing, because the Volume owns the connections.
func (*store) Init(*api.SCSILu, string) error { return nil }
func (*store) Exit(*api.SCSILu) error         { return nil }
func (*store) Close(*api.SCSILu) error        { return nil }

// Size returns the size of the volume in bytes.
func (s *store) Size(*api.SCSILu) uint64 { return s.size }

// Read returns length bytes from offset, in new memory. Both are multiples of 512.
func (s *store) Read(offset, length int64) ([]byte, error) {
	data := make([]byte, length)
	if err := s.do(func(ctx context.Context) error { return s.handle.ReadAt(ctx, data, offset) }); err != nil {
		return nil, err
	}
	return data, nil
}

// Write stores data on a quorum of replicas. Its offset and length are multiples of 512.
func (s *store) Write(data []byte, offset int64) error {
	return s.do(func(ctx context.Context) error { return s.handle.WriteAt(ctx, data, offset) })
}

// DataSync does nothing, because each acknowledged write is on stable storage.
func (*store) DataSync(_, _ int64) error { return nil }

// DataAdvise ignores hints for caches.
func (*store) DataAdvise(_, _ int64, _ uint32) error { return nil }

// Unmap frees the whole 4 KiB blocks in the ranges.
func (s *store) Unmap(ranges []api.UnmapBlockDescriptor) error {
	extents := make([]extent, len(ranges))
	for i, r := range ranges {
		extents[i] = extent{offset: int64(r.Offset), length: int64(r.TL)}
	}
	return s.discard(extents)
}

// extent is a range of the volume, in bytes.
type extent struct{ offset, length int64 }

func (s *store) discard(extents []extent) error {
	return s.do(func(ctx context.Context) error {
		for _, e := range extents {
			if err := s.handle.Discard(ctx, e.offset, e.length); err != nil {
				return err
			}
		}
		return nil
	})
}

// do runs an operation with a timeout. After a timeout its requests may still be in flight, so the handle gets a new
// generation. A copyset that has seen a later write of this handle then rejects them.
func (s *store) do(operation func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	err := operation(ctx)
	if err != nil && ctx.Err() != nil {
		s.handle.Fence(nil)
		return errors.Join(err, errTimeout)
	}
	return err
}
