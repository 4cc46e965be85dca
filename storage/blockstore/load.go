package blockstore

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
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
	// live are the copysets, by incarnation.
	live map[uint64]*found
}

// load finds the copysets, which of their leaves exist, and which blocks are in use.
func (l *loader) load() error {
	for _, read := range []func() error{l.records, l.dropOrphans, l.versions, l.leaves} {
		if err := read(); err != nil {
			return err
		}
	}
	for _, c := range l.live {
		l.s.add(c.id, c.record, c.leaves)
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

// leaves reads all leaves and marks their blocks as in use.
func (l *loader) leaves() error {
	var runs []extent.Run
	var places extent.Lineage
	return disk.EachLeaf(l.s.index.DB, []byte{extent.KeyLeaf}, []byte{extent.KeyLeaf + 1}, func(inc uint64, id extent.LeafID, leaf *extent.Leaf) error {
		c := l.live[inc]
		if err := places.Next(inc, id, leaf); err != nil {
			return fmt.Errorf("copyset %d chunk %v: %w", c.id, id.Chunk, err)
		}
		runs = leaf.AppendRuns(runs[:0], leaf.Own())
		for _, r := range runs {
			if !l.s.file.ReserveRun(r) {
				return &CorruptError{What: fmt.Sprintf("index: copyset %d chunk %v leaf %d: blocks %d+%d are in use twice or beyond the file",
					c.id, id.Chunk, id.Index, r.Start, r.N)}
			}
		}
		c.leaves.Note(id, leaf)
		return nil
	})
}

// versions reads the versions of all volumes.
func (l *loader) versions() error {
	return l.s.index.EachVersions(func(inc uint64, v layout.VolumeID, n extent.Versions) error {
		l.live[inc].leaves.Versions[v] = n
		return nil
	})
}

// dropOrphans deletes the leaves and versions of incarnations that no copyset record refers to.
func (l *loader) dropOrphans() error {
	b := l.s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	for _, kind := range []byte{extent.KeyLeaf, extent.KeyVolume} {
		err := l.s.index.EachIncarnation(kind, func(incarnation uint64) error {
			l.s.mu.incarnation = max(l.s.mu.incarnation, incarnation)
			if l.live[incarnation] != nil {
				return nil
			}
			return disk.DeleteIncarnation(b, incarnation)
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
