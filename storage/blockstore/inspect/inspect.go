// Package inspect checks a block store offline, without modifying it. It verifies that the index is readable and agrees
// with the data file about the blocks in use, and it compares every block with its checksum. No process may have the
// store open. Packages internal/disk and internal/extent describe the formats.
//
//	Open ──► Walk (the index, block by block in memory) ──► Hold (the raft log's blocks) ──► Verify, Load (the data)
package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/bits"
	"runtime"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	indexCache = 16 << 20
	// twiceMax bounds the number of doubly allocated blocks whose owners are reported.
	twiceMax = 4096
)

// Finding describes one problem.
type Finding struct {
	// Copyset is 0 if it is unknown or the problem is not specific to one.
	Copyset layout.CopysetID
	// Located reports whether Chunk, Block (within the chunk) and Addr (within the data file) are set.
	Located bool
	Chunk   layout.ChunkID
	Block   uint32
	Addr    uint64
	// Version is the newest version of the volume that has the block, or 0 for the current content.
	Version uint64
	// Data reports whether the problem is in a block's bytes rather than in the index.
	Data bool
	Text string
}

// Copyset is a copyset in the index.
type Copyset struct {
	ID layout.CopysetID
	// Index and Term identify the last entry applied to the content. State is the opaque state at that point.
	Index, Term uint64
	State       []byte
	incarnation uint64
	volumes     map[layout.VolumeID]extent.Versions
}

// Store is a store under inspection.
type Store struct {
	header disk.Header
	file   *disk.File
	index  *disk.Index
	live   map[uint64]*Copyset // by incarnation
	size   extent.Addr         // of the data file, in blocks
	blocks int64
}

// Open opens the store in dir, whoever owns it. fsys should be read-only. A nil indexFS means the operating system's
// file system. An error means that inspection cannot continue; it is one of the errors of blockstore.Open, or an I/O
// error.
func Open(fsys vfs.FS, dir string, indexFS pebblevfs.FS) (*Store, error) {
	header, err := disk.LoadHeader(fsys, dir)
	if err != nil {
		return nil, err
	}
	s := &Store{live: map[uint64]*Copyset{}, header: header, file: disk.NewFile(fsys, dir, 0, 0, layout.BlockSize, 1)}
	if s.header.State != disk.StateFormatted {
		return nil, &extent.CorruptError{What: "IDENTITY: formatting of the store was never completed"}
	}
	if indexFS == nil {
		indexFS = pebblevfs.Default
	}
	if err := s.open(dir, indexFS); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Store) open(dir string, indexFS pebblevfs.FS) (err error) {
	if err := s.file.Open(s.header.Store); err != nil {
		return err
	}
	size, err := s.file.Size()
	if err != nil {
		return &disk.IOError{Op: "open", Err: err}
	}
	s.size = extent.Addr(size / layout.BlockSize)
	s.index, err = disk.ReadIndex(dir, indexFS, indexCache)
	return err
}

// Close closes the files.
func (s *Store) Close() error {
	var err error
	if s.index != nil {
		err = s.index.Close()
	}
	return errors.Join(err, s.file.Close())
}

// Owner returns the cluster and the chunkserver that own the store.
func (s *Store) Owner() (cluster [16]byte, chunkserver layout.ChunkserverID) {
	return s.header.Owner.Cluster, s.header.Owner.Chunkserver
}

// Copysets returns the copysets that Walk found, in no particular order.
func (s *Store) Copysets() []*Copyset {
	out := make([]*Copyset, 0, len(s.live))
	for _, c := range s.live {
		out = append(out, c)
	}
	return out
}

// Blocks returns the number of blocks that Walk found, including those of versions.
func (s *Store) Blocks() int64 { return s.blocks }

// Walk reads the whole index and passes each problem to found: unreadable values, blocks that are in use twice or
// outside the data file, and a summary or change lists that contradict the leaves. held maps the blocks of raft log
// entries to their copyset; another copyset's content must not reference them. Walk returns only the error of ctx, or one
// for which Prevents is true.
func (s *Store) Walk(ctx context.Context, held map[uint64]layout.CopysetID, found func(Finding)) error {
	damaged := false
	note := func(f Finding) { damaged = true; found(f) }
	if err := s.records(note); err != nil {
		return err
	}
	if err := s.leaves(ctx, held, note); err != nil || damaged { // the summary would only repeat the findings
		return err
	}
	if err := s.checkLists(ctx, found); err != nil {
		return err
	}
	err := s.checkSummary(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return report(err, Finding{}, found)
}

// checkLists compares the change lists with the leaves, for the volumes whose lists the store would rely on.
func (s *Store) checkLists(ctx context.Context, found func(Finding)) error {
	valid, err := s.index.HasLists()
	if !valid {
		return report(err, Finding{}, found)
	}
	listed, err := s.index.Listed()
	if err != nil {
		return report(err, Finding{}, found)
	}
	for _, v := range listed {
		c := s.live[v.Incarnation]
		if c == nil {
			continue
		}
		err := s.index.CheckLists(v.Incarnation, v.Volume, c.volumes[v.Volume])
		if err := cmp.Or(report(err, Finding{Copyset: c.ID}, found), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// checkSummary compares the summary, from which the store starts, with the leaves. One that the store would not use is
// no problem.
func (s *Store) checkSummary(ctx context.Context) error {
	scan := summary.Scan{Index: s.index.DB, Size: s.size, Workers: runtime.GOMAXPROCS(0)}
	for n, c := range s.live {
		scan.Copysets = append(scan.Copysets, summary.Copyset{ID: c.ID, Incarnation: n, Versions: c.volumes})
	}
	sum, err := summary.Read(s.index, s.size, slices.Collect(maps.Keys(s.live)))
	if errors.Is(err, summary.ErrNone) || errors.Is(err, summary.ErrInvalid) {
		return nil
	}
	if err != nil {
		return err
	}
	leaves, err := scan.Run(ctx)
	if err != nil {
		return err
	}
	return sum.Check(leaves)
}

// leaves is the part of Walk that checks the leaves.
func (s *Store) leaves(ctx context.Context, held map[uint64]layout.CopysetID, found func(Finding)) error {
	twice := map[extent.Addr]bool{}
	var places extent.Lineage
	err := s.eachLeaf(ctx, found, func(c *Copyset, id extent.LeafID, l *extent.Leaf) {
		s.blocks += int64(bits.OnesCount64(l.Own()))
		if err := cmp.Or(places.Next(c.incarnation, id, l), c.lineage(id, l)); err != nil {
			found(Finding{Copyset: c.ID, Text: fmt.Sprintf("chunk %v: %v", id.Chunk, err)})
		}
		eachBlock(id, l, func(block uint32, e extent.Entry) {
			at := Finding{Copyset: c.ID, Located: true, Chunk: id.Chunk, Block: block, Addr: uint64(e.Addr), Version: id.Version}
			if other := held[at.Addr]; other != 0 && other != c.ID {
				at.Text = fmt.Sprintf("the block is held by a raft log entry of copyset %d", other)
				found(at)
			}
			switch {
			case s.file.ReserveRun(extent.Run{Start: e.Addr, N: 1}):
			case e.Addr >= s.size:
				at.Text = fmt.Sprintf("outside the data file, which has %d blocks", s.size)
				found(at)
			case len(twice) < twiceMax:
				twice[e.Addr] = true
			}
		})
	})
	if err != nil || len(twice) == 0 {
		return err
	}
	return s.eachLeaf(ctx, func(Finding) {}, func(c *Copyset, id extent.LeafID, l *extent.Leaf) {
		eachBlock(id, l, func(block uint32, e extent.Entry) {
			if twice[e.Addr] {
				found(Finding{
					Copyset: c.ID, Located: true, Chunk: id.Chunk, Block: block, Addr: uint64(e.Addr), Version: id.Version, Text: "in use more than once",
				})
			}
		})
	})
}

// Prevents reports whether err prevents the inspection without indicating damage: a newer release wrote the store, or
// this process cannot open its files.
func Prevents(err error) bool {
	return errors.As(err, new(*extent.VersionError)) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// report turns err into a finding, or returns it if it prevents the inspection.
func report(err error, at Finding, found func(Finding)) error {
	if err == nil || Prevents(err) {
		return err
	}
	at.Text += err.Error()
	found(at)
	return nil
}

// records reads the store record and the copyset records. It returns only errors that prevent the inspection.
func (s *Store) records(found func(Finding)) error {
	v, err := s.index.Value(extent.StoreKey())
	if err := report(err, Finding{}, found); err != nil {
		return err
	}
	switch {
	case err != nil:
	case len(v) > 0 && v[0] > extent.StoreRecordVersion:
		return &extent.VersionError{What: "index", Have: uint32(v[0]), Knows: extent.StoreRecordVersion}
	case len(v) != extent.StoreRecordLen || [16]byte(v[1:]) != s.header.Store:
		found(Finding{Text: "index: belongs to another store or has no store record"})
	}
	err = s.index.EachRecord(func(id layout.CopysetID, r extent.Record) error {
		if c := s.live[r.Incarnation]; c != nil {
			found(Finding{Copyset: id, Text: fmt.Sprintf("index: shares its incarnation with copyset %d", c.ID)})
			return nil
		}
		s.live[r.Incarnation] = &Copyset{ID: id, Index: r.Index, Term: r.Term, State: r.State, incarnation: r.Incarnation}
		s.live[r.Incarnation].volumes = map[layout.VolumeID]extent.Versions{}
		return nil
	})
	if err := report(err, Finding{}, found); err != nil {
		return err
	}
	err = s.index.EachVersions(func(incarnation uint64, v layout.VolumeID, n extent.Versions) error {
		if c := s.live[incarnation]; c != nil {
			c.volumes[v] = n
		}
		return nil
	})
	for _, c := range s.live {
		for v, n := range c.volumes {
			if b := n.Base; b.Is() && !b.Lost() && !c.volumes[b.Volume].Has(b.Version) && !c.volumes[b.Volume].IsLost(b.Version) {
				found(Finding{Copyset: c.ID, Text: fmt.Sprintf("index: volume %d has lost its base, version %d of volume %d", v, b.Version, b.Volume)})
			}
		}
	}
	return report(err, Finding{}, found)
}

// lineage checks that the versions that a leaf refers to exist.
func (c *Copyset) lineage(id extent.LeafID, l *extent.Leaf) error {
	if n := c.volumes[id.Chunk.Volume]; l.Born > n.Last || id.Version != 0 && !n.Has(id.Version) {
		return &extent.CorruptError{What: fmt.Sprintf("leaf %d of version %d was created after version %d, but the volume has versions %v", id.Index, id.Version, l.Born, n.Numbers)}
	}
	return nil
}

// eachLeaf calls fn for the leaves of all copysets, in index order. It reports and skips unreadable leaves, and skips
// leaves of unused content that a crash left behind. It returns only the error of ctx, or one that prevents the
// inspection.
func (s *Store) eachLeaf(ctx context.Context, found func(Finding), fn func(c *Copyset, id extent.LeafID, l *extent.Leaf)) error {
	it, err := s.index.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{extent.KeyLeaf}, UpperBound: []byte{extent.KeyLeaf + 1}})
	if err != nil {
		return report(err, Finding{Text: "index: "}, found)
	}
	defer it.Close() //nolint:errcheck // Error is checked below
	var l extent.Leaf
	for ok := it.First(); ok; ok = it.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		incarnation, id, err := extent.ParseLeafKey(it.Key())
		c := s.live[incarnation]
		switch {
		case err != nil:
			found(Finding{Text: err.Error()})
		case c == nil:
		default:
			if err := l.Parse(it.Value()); err != nil {
				first := id.Index * extent.LeafBlocks
				at := Finding{Copyset: c.ID, Text: fmt.Sprintf("chunk %v blocks %d to %d: ", id.Chunk, first, first+extent.LeafBlocks-1)}
				if err := report(err, at, found); err != nil {
					return err
				}
				continue
			}
			fn(c, id, &l)
		}
	}
	return report(it.Error(), Finding{Text: "index: cannot read the remaining keys: "}, found)
}

// eachBlock calls fn for the blocks that the leaf owns, so that each block of a place is visited once.
func eachBlock(id extent.LeafID, l *extent.Leaf, fn func(block uint32, e extent.Entry)) {
	for m := l.Own(); m != 0; m &= m - 1 {
		i := uint32(bits.TrailingZeros64(m))
		fn(id.Index*extent.LeafBlocks+i, extent.Entry{Addr: l.Addr[i], CRC: l.CRC[i]})
	}
}

// Hold records that a raft log entry holds the blocks. Call it after Walk. It returns false if one of them belongs to
// another entry or is outside the file.
func (s *Store) Hold(start uint64, blocks uint32) bool {
	return s.file.Hold([]extent.Run{{Start: extent.Addr(start), N: blocks}})
}

// Load reads blocks of an entry of the raft log.
func (s *Store) Load(start uint64, p []byte) error { return s.file.Read(extent.Addr(start), p) }

// Verify reads all blocks that Walk found and compares them with their checksums. It calls progress with the number of
// blocks in each batch that it reads.
func (s *Store) Verify(ctx context.Context, progress func(blocks int), found func(Finding)) error {
	var of *Copyset
	var chunk layout.ChunkID
	var version uint64
	batch := make([]disk.Placed, 0, disk.ScanMax)
	flush := func() {
		where := make(map[uint32]extent.Addr, len(batch))
		for _, b := range batch {
			where[b.Block] = b.Addr
		}
		if len(batch) > 0 {
			for _, e := range s.file.Compare(of.ID, chunk, batch) {
				f := Finding{Copyset: of.ID, Located: true, Chunk: chunk, Block: e.Block, Addr: uint64(where[e.Block]), Version: version, Data: true, Text: "checksum mismatch"}
				if e.Err != nil {
					f.Text = e.Err.Error()
				}
				found(f)
			}
		}
		progress(len(batch))
		batch = batch[:0]
	}
	err := s.eachLeaf(ctx, func(Finding) {}, func(c *Copyset, id extent.LeafID, l *extent.Leaf) {
		if c != of || id.Chunk != chunk || id.Version != version || len(batch)+extent.LeafBlocks > disk.ScanMax {
			flush()
			of = c
			chunk = id.Chunk
			version = id.Version
		}
		eachBlock(id, l, func(block uint32, e extent.Entry) {
			if e.Addr < s.size { // otherwise Walk has reported it
				batch = append(batch, disk.Placed{Block: block, Entry: e})
			}
		})
	})
	if err == nil {
		flush()
	}
	return err
}
