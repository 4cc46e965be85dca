package blockstore

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Store is the block store of one disk. It is safe for concurrent use.
type Store struct {
	opts   Options
	fs     vfs.FS
	dir    string
	lock   io.Closer
	file   *disk.File
	index  *disk.Index
	poison *disk.Poison
	freed  content.FreeQueue // freed blocks that wait for readers and images
	bin    content.TrashBin  // deleted content whose blocks have yet to be found
	cache  *content.Cache
	// journal records the blocks in use for the next Open. search is nil unless Open left blocks to be found.
	journal *summary.Journal
	search  *summary.Search
	// preloader fills the cache ahead of writes.
	preloader preloader
	// incoming counts the blocks of installers and of defragmentation copies.
	incoming atomic.Int64
	// pressure is signaled when deferred writes need a checkpoint.
	pressure chan struct{}
	// pressureShift moves the limit for pressure away from Options.DeferredBytes, in bytes.
	pressureShift atomic.Int64

	buffers sync.Pool // of *[BlockSize]byte
	entries sync.Pool // of *[]extent.Entry

	// commitMu serializes the index changes of checkpoints, creations, removals and installations.
	commitMu iolock.Mutex
	// target receives images.
	target *image.Target

	mu struct {
		sync.RWMutex
		copysets map[layout.CopysetID]*Copyset
		// suspended has what interrupted installers have received.
		suspended map[layout.CopysetID]*image.Staging
		// incarnation is the last one that was assigned.
		incarnation uint64
	}
	closed atomic.Bool
}

// Usage is the space of a disk, in bytes.
type Usage struct {
	// Capacity is the most that the store can hold. If Options.Capacity is 0, it follows the file system's free space,
	// up to the maximum file size.
	Capacity int64
	// Used is the space taken by the copysets' content and versions, incoming images and the header.
	Used int64
	// Free is the space that can still be allocated, including the reserve: Capacity minus Used and PendingFree.
	Free int64
	// PendingFree is the space of freed blocks that wait for a checkpoint, a reader, an image or the raft log. Blocks
	// that the log holds for entries that were not applied count too.
	PendingFree int64
	// Reserve is the part of Free that writes may not use.
	Reserve int64
	// Overlay is the memory of the changes that are not durable yet; a checkpoint releases it.
	Overlay int64
	// Deferred is the memory of the writes that the next checkpoints will write to the data file.
	Deferred int64
	// Cache is the memory of all extent maps in memory, including the overlay.
	Cache int64
	// Trash reports whether blocks of deleted content have yet to be found. Each call of Store.Usage finds some.
	Trash bool
}

// Err returns *PoisonedError if the store is poisoned, and otherwise nil. A poisoned store is read-only.
func (s *Store) Err() error { return s.poison.Err() }

// Poisoned returns a channel that is closed when the store is poisoned.
func (s *Store) Poisoned() <-chan struct{} { return s.poison.Done() }

// Pressure returns a channel that receives a value when the deferred writes reach Options.DeferredBytes and a
// checkpoint should follow soon. The store never blocks on it.
func (s *Store) Pressure() <-chan struct{} { return s.pressure }

// ScalePressure makes Pressure fire at factor times Options.DeferredBytes, so that stores that get the same writes do
// not ask for checkpoints together. factor should be below 2, where writes are no longer deferred.
func (s *Store) ScalePressure(factor float64) {
	s.pressureShift.Store(int64((factor - 1) * float64(s.opts.DeferredBytes)))
}

// Copysets returns the copysets in the store, in ascending order.
func (s *Store) Copysets() []layout.CopysetID {
	s.mu.RLock()
	ids := slices.Collect(maps.Keys(s.mu.copysets))
	s.mu.RUnlock()
	slices.Sort(ids)
	return ids
}

// Copyset returns the copyset, or ErrNotFound.
func (s *Store) Copyset(id layout.CopysetID) (*Copyset, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if c, ok := s.mu.copysets[id]; ok {
		return c, nil
	}
	return nil, fmt.Errorf("%w: %d", ErrNotFound, id)
}

// all returns the contents of the copysets in no particular order.
func (s *Store) all() []*content.Content {
	s.mu.RLock()
	defer s.mu.RUnlock()
	all := make([]*content.Content, 0, len(s.mu.copysets))
	for _, c := range s.mu.copysets {
		all = append(all, c.content)
	}
	return all
}

// ready returns an error if the store cannot be modified.
func (s *Store) ready() error {
	if s.closed.Load() {
		return ErrClosed
	}
	return s.poison.Err()
}

// newIncarnation returns an unused incarnation number.
func (s *Store) newIncarnation() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.incarnation++
	return s.mu.incarnation
}

// Create durably creates an empty copyset. It returns ErrExists if the copyset exists. A failure poisons the store,
// unless the index is out of space (ErrNoSpace).
func (s *Store) Create(id layout.CopysetID) (*Copyset, error) {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil {
		return nil, err
	}
	if _, err := s.Copyset(id); err == nil {
		return nil, fmt.Errorf("%w: %d", ErrExists, id)
	}
	if id == 0 {
		return nil, fmt.Errorf("%w: copyset 0", ErrRange)
	}
	r := extent.Record{Incarnation: s.newIncarnation()}
	if err := s.setRecord(id, r); err != nil {
		return nil, err
	}
	return s.add(id, r, s.cache.NewMap()), nil
}

// setRecord durably stores r as the copyset's record in the index. See disk.Index.Change for the errors.
func (s *Store) setRecord(id layout.CopysetID, r extent.Record) error {
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	key := extent.AppendCopysetKey(nil, id)
	if err := b.Set(key, r.AppendTo(nil), nil); err != nil {
		return &IOError{Op: "index", Err: err}
	}
	return s.index.Change(key, b)
}

// add registers a copyset that is in the index, with the state r and the extent map m.
func (s *Store) add(id layout.CopysetID, r extent.Record, m extentmap.Map) *Copyset {
	shared := content.Parts{File: s.file, Index: s.index, Freed: &s.freed, Bin: &s.bin, Cache: s.cache}
	c := &Copyset{s: s, content: content.New(shared, id, r, m)}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.copysets[id] = c
	return c
}

// Remove durably removes a copyset and all its data. The owner must have stopped; readers get ErrRemoved. Open images
// stay readable and keep their blocks until they are closed. A failure poisons the store, unless the index is out of
// space (ErrNoSpace).
func (s *Store) Remove(id layout.CopysetID) error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil {
		return err
	}
	c, err := s.Copyset(id)
	if err != nil {
		return err
	}
	old, err := c.content.Trash(nil)
	if err != nil {
		return err
	}
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := b.Delete(extent.AppendCopysetKey(nil, id), nil); err != nil {
		old.Close()
		return &IOError{Op: "index", Err: err}
	}
	if err := s.index.Change(extent.AppendCopysetKey(nil, id), b); err != nil {
		old.Close()
		return err
	}
	s.mu.Lock()
	delete(s.mu.copysets, id)
	s.mu.Unlock()
	c.content.Replace(extent.Record{}, nil, content.Leftover{All: old})
	s.forgetLeaves(c.content.Incarnation())
	s.DropSuspended(id)
	s.reclaim()
	return nil
}

// forgetLeaves deletes the leaves and versions of an incarnation. No copyset may still use it, even in memory, because
// a reader would mistake missing leaves for holes. If the deletion fails, the store is poisoned and it returns false.
// The deletion is not durable: after a crash, Open redoes it.
func (s *Store) forgetLeaves(incarnation uint64) bool {
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := deleteIncarnation(b, incarnation); err != nil {
		_ = s.poison.Set(err)
		return false
	}
	return s.index.Commit(b) == nil
}

// Usage returns the space of the disk.
func (s *Store) Usage() Usage {
	trash := s.reclaim()
	n, room := s.file.Usage()
	u := Usage{
		Used: n.Used * layout.BlockSize, PendingFree: n.Pending * layout.BlockSize, Free: room, Reserve: s.opts.Reserve,
		Trash: trash,
	}
	u.Capacity = u.Used + u.PendingFree + u.Free
	u.Deferred = s.file.Deferred()
	u.Overlay, u.Cache = s.cache.Memory()
	return u
}

// Close closes the store and all open images. Changes that no checkpoint has made durable are lost, as in a crash. No
// other call may be in progress.
func (s *Store) Close() error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if s.closed.Swap(true) {
		return nil
	}
	s.preloader.stop()
	s.freed.CloseHolds()
	s.bin.Close()
	if s.search != nil {
		s.search.Close()
	}
	return s.closeFiles()
}

// closeFiles closes the files that Open has opened so far.
func (s *Store) closeFiles() error {
	var err error
	if s.index != nil {
		err = s.index.Close()
	}
	return errors.Join(err, s.file.Close(), s.lock.Close())
}

// fullBlock returns a buffer of one block, to be returned with putBlock.
func (s *Store) fullBlock() *[layout.BlockSize]byte { return s.buffers.Get().(*[layout.BlockSize]byte) }

func (s *Store) putBlock(b *[layout.BlockSize]byte) { s.buffers.Put(b) }
