package blockstore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// progressLeaves is the number of leaves between two log messages of a scan: those of 256 GiB.
	progressLeaves = 1 << 20
	// searchAbove is the number of blocks in use above which Open does not wait for a scan that only finds free blocks.
	// Scanning that many takes about a second.
	searchAbove = 32 << 30 / layout.BlockSize
	// A new summary may take 1/summaryShare of the file system's free space, or summarySmall bytes, which is no more
	// than a checkpoint needs.
	summaryShare = 4
	summarySmall = 64 << 10
)

// found is a copyset in the index.
type found struct {
	id     layout.CopysetID
	record extent.Record
	leaves extentmap.Map
}

// loader reads the index when a store is opened.
type loader struct {
	s *Store
	// live are the copysets, by incarnation. size is the length of the data file, in blocks.
	live map[uint64]*found
	size extent.Addr
}

// load finds the copysets, which of their leaves exist, and which blocks are in use.
func (l *loader) load() error {
	l.size = extent.Addr(l.s.file.Counts().File)
	for _, read := range []func() error{l.records, l.dropOrphans, l.versions, l.lists} {
		if err := read(); err != nil {
			return err
		}
	}
	sum, err := l.summary()
	if err != nil {
		return err
	}
	l.s.journal = sum.Journal
	l.s.file.ReserveAll(sum.Used)
	for incarnation, c := range l.live {
		c.leaves.Restore(sum.Maps[incarnation])
		l.s.add(c.id, c.record, c.leaves)
	}
	if sum.Surplus > 0 {
		return l.search(sum)
	}
	return nil
}

// records reads the copysets, by incarnation.
func (l *loader) records() error {
	return l.s.index.EachRecord(func(id layout.CopysetID, r extent.Record) error {
		if l.live[r.Incarnation] != nil {
			return &CorruptError{What: fmt.Sprintf("index: copysets %d and %d share incarnation %d",
				l.live[r.Incarnation].id, id, r.Incarnation)}
		}
		l.live[r.Incarnation] = &found{id, r, l.s.cache.NewMap()}
		l.s.mu.incarnation = max(l.s.mu.incarnation, r.Incarnation)
		return nil
	})
}

// versions reads the versions of all volumes.
func (l *loader) versions() error {
	return l.s.index.EachVersions(func(inc uint64, v layout.VolumeID, n extent.Versions) error {
		if !isMarker(inc) {
			l.live[inc].leaves.Versions[v] = n
		}
		return nil
	})
}

// isMarker reports whether an incarnation is that of a marker, and not of a copyset.
func isMarker(incarnation uint64) bool {
	return incarnation == summary.MarkerIncarnation || incarnation == extent.ListsMarker
}

// dropOrphans deletes the keys of incarnations that no copyset record refers to.
func (l *loader) dropOrphans() error {
	b := l.s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	for _, kind := range []byte{extent.KeyLeaf, extent.KeyVolume, extent.KeyList, extent.KeyListed, summary.KeyMap} {
		err := l.s.index.EachIncarnation(kind, func(incarnation uint64) error {
			if l.live[incarnation] != nil || isMarker(incarnation) {
				return nil
			}
			l.s.mu.incarnation = max(l.s.mu.incarnation, incarnation)
			return deleteIncarnation(b, incarnation)
		})
		if err != nil {
			return err
		}
	}
	if b.Empty() {
		return nil
	}
	return l.s.index.Write(b)
}

// summary reads the summary of the index, or rebuilds it if it cannot be used.
func (l *loader) summary() (*summary.Summary, error) {
	log := l.s.opts.Logger
	sum, err := summary.Read(l.s.index, l.size, slices.Collect(maps.Keys(l.live)))
	if checkSummary && err == nil {
		leaves, err := l.scan(l.s.index.DB).Run(context.Background())
		if err != nil {
			return nil, err
		}
		if err := sum.Check(leaves); err != nil {
			panic(err)
		}
	}
	switch {
	case errors.Is(err, summary.ErrInvalid):
		log.Warn("reading all extent maps", zap.NamedError("reason", err))
	case errors.Is(err, summary.ErrNone):
		if len(l.live) > 0 {
			log.Info("reading all extent maps", zap.NamedError("reason", err))
		}
	case err != nil:
		return nil, err
	case sum.Surplus == 0 || l.s.concurrent() && sum.Used.Count() > l.s.opts.searchAbove:
		return sum, nil
	default:
		log.Info("reading all extent maps", zap.String("reason", "the space of deleted content has yet to be freed"))
	}
	return l.rebuild()
}

// scan returns a scan of all copysets that logs its progress.
func (l *loader) scan(index pebble.Reader) *summary.Scan {
	log := l.s.opts.Logger
	all := len(l.live)
	scan := &summary.Scan{Index: index, Size: l.size, Workers: 1, ProgressLeaves: progressLeaves}
	if l.s.concurrent() {
		scan.Workers = runtime.GOMAXPROCS(0)
	}
	for _, incarnation := range slices.Sorted(maps.Keys(l.live)) {
		c := l.live[incarnation]
		scan.Copysets = append(scan.Copysets, summary.Copyset{ID: c.id, Incarnation: incarnation, Versions: maps.Clone(c.leaves.Versions)})
	}
	scan.Progress = func(leaves int64, copysets int) {
		log.Info("still reading extent maps", zap.Int64("mapped_gib", leaves*extent.LeafBlocks*layout.BlockSize>>30),
			zap.Int("copysets_done", copysets), zap.Int("copysets", all))
	}
	return scan
}

// rebuild derives the summary from the leaves, and writes it to the index if it fits.
func (l *loader) rebuild() (*summary.Summary, error) {
	x := l.s.index
	sum, err := l.scan(x.DB).Run(context.Background())
	if err != nil {
		return nil, err
	}
	b := x.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	sum.Journal, err = summary.Replace(b, sum.Used)
	for incarnation, m := range sum.Maps {
		err = errors.Join(err, summary.AddMap(b, incarnation, m))
	}
	if err != nil {
		return nil, &IOError{Op: "index", Err: err}
	}
	if !l.fits(b) {
		l.s.opts.Logger.Warn("no space for a summary of the index: the next start reads all extent maps again", zap.Int("bytes", b.Len()))
		b.Reset()
		if sum.Journal, err = summary.Drop(b); err != nil {
			return nil, &IOError{Op: "index", Err: err}
		}
	}
	if err := x.Commit(b); err != nil {
		return nil, err
	}
	if err := x.Flush(); err != nil && !errors.Is(err, ErrNoSpace) { // then it becomes durable with the next batch
		return nil, err
	}
	return sum, nil
}

// fits reports whether the index has space for a batch with a new summary. A batch cannot be undone, and until it is
// flushed no checkpoint succeeds, so nothing could be deleted to make space for it.
func (l *loader) fits(b *pebble.Batch) bool {
	if l.s.index.CheckSpace() != nil {
		return false
	}
	if b.Len() <= summarySmall {
		return true
	}
	space, err := l.s.fs.Space(l.s.dir)
	return err == nil && int64(b.Len()) <= space.Free/summaryShare
}

// search starts looking for the blocks of content that was deleted, but not swept, before the store was closed. They
// are pending until Store.reclaim gets them.
func (l *loader) search(sum *summary.Summary) error {
	snap, err := l.s.index.Snapshot()
	if err != nil {
		return err
	}
	l.s.opts.Logger.Info("reading all extent maps in the background to free the space of deleted content",
		zap.Uint64("bytes", sum.Surplus*layout.BlockSize))
	l.s.file.Retire(sum.Surplus)
	scan := l.scan(snap)
	scan.Workers = 1 // hosts are waiting for the other cores
	l.s.search = sum.Search(scan)
	return nil
}
