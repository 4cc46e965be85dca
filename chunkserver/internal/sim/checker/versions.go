package checker

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// book knows the content of all versions. Each number is given once. So a version of that number has one content on
// every replica, at any time.
//
//	Take ──► version 7, on one replica ──► an image ──► version 7, on another one ──► Check: the same bytes as at Take
//	                                  └──► a crash ──► kept: if it was in a checkpoint it is there, with Check
type book struct {
	// length is the size of the part of a chunk that is checked, from its beginning.
	length int
	// crcs are the checksums of the versions' content, from version 1 on. They are not CRC32C, which hosts make equal.
	crcs []uint32
}

// newBook returns a Book of the first length bytes of chunks.
func newBook(length int) *book { return &book{length: length} }

// Take takes a version of a chunk's volume, which has no other chunks in the copyset. Only the owner of the copyset
// may call it.
func (b *book) Take(cs *blockstore.Copyset, ch layout.ChunkID) error {
	now := make([]byte, b.length)
	if _, err := cs.Read(ch, 0, now, nil); err != nil {
		return err
	}
	b.crcs = append(b.crcs, crc32.ChecksumIEEE(now))
	return cs.History().Take(ch.Volume, uint64(len(b.crcs)))
}

// Check reads the versions. An error that is not of the blockstore means that a version has wrong content.
func (b *book) Check(cs *blockstore.Copyset, ch layout.ChunkID) error {
	got := make([]byte, b.length)
	for _, n := range cs.History().Of(ch.Volume) {
		_, err := cs.History().Read(n, ch, 0, got, nil)
		switch {
		case errors.Is(err, blockstore.ErrNoVersion), errors.Is(err, blockstore.ErrRemoved): // meanwhile
		case err != nil:
			return fmt.Errorf("version %d: %w", n, err)
		case n > uint64(len(b.crcs)):
			return fmt.Errorf("version %d was never taken", n)
		case crc32.ChecksumIEEE(got) != b.crcs[n-1]:
			return fmt.Errorf("version %d has changed", n)
		}
	}
	return nil
}

// kept are the versions of each copyset that a disk keeps after a crash.
type kept map[layout.CopysetID][]uint64

// durableVersions returns the versions of the copysets whose last checkpoint has all changes.
func durableVersions(s *blockstore.Store, v layout.VolumeID) kept {
	d := kept{}
	for _, id := range s.Copysets() {
		if cs, err := s.Copyset(id); err == nil && !cs.Changed() {
			d[id] = cs.History().Of(v)
		}
	}
	return d
}

// Check reports whether the copysets that still exist have exactly these versions after a start.
func (d kept) Check(s *blockstore.Store, v layout.VolumeID) error {
	for _, id := range s.Copysets() {
		cs, err := s.Copyset(id)
		if want, ok := d[id]; ok && err == nil && !slices.Equal(cs.History().Of(v), want) {
			return fmt.Errorf("copyset %d has versions %v, and had %v on its disk", id, cs.History().Of(v), want)
		}
	}
	return nil
}

const (
	// versionEvery is the longest pause between two versions.
	versionEvery = 1500 * time.Millisecond
	// versionsMax is the largest number of versions of a replica.
	versionsMax = 5
)

// Versions makes replicas take and delete versions until the faults end.
func (k *Checker) Versions() { k.Background(versionEvery, "version", k.version) }

// version takes or deletes a version of the volume, and checks all versions of the replica.
func (k *Checker) version(p *cluster.Process, g *multiraft.Group, s *cluster.Copyset) error {
	err := g.Own(k.Ctx, func(cs *blockstore.Copyset) error {
		have := cs.History().Of(cluster.Volume)
		if i := k.Dice.IntN(versionsMax); i < len(have) {
			return deleteVersion(cs, cluster.Volume, have[i])
		}
		k.Stats.Versions++
		return k.book.Take(cs, s.Chunk)
	})
	if err != nil {
		return err
	}
	cs, err := p.Store.Copyset(s.ID)
	if err != nil {
		return err
	}
	return k.book.Check(cs, s.Chunk)
}

// forget checks all versions, deletes them and waits until that is durable.
func (k *Checker) forget() {
	for _, s := range k.Sets {
		for _, p := range k.Replicas(s) {
			done := false
			k.Spawn(p, "forget", func() {
				p.Check("forget", s, p.Host.Group(s.ID).Own(k.Ctx, func(cs *blockstore.Copyset) error {
					err := k.book.Check(cs, s.Chunk)
					for _, n := range cs.History().Of(cluster.Volume) {
						err = errors.Join(err, deleteVersion(cs, cluster.Volume, n))
					}
					return err
				}))
				done = true
			})
			k.Until(k.Now+restMax, func() bool { return done })
		}
	}
	k.idle()
}

// deleteVersion drops a version and sweeps it. Only the owner of the copyset may call it.
func deleteVersion(cs *blockstore.Copyset, v layout.VolumeID, n uint64) error {
	err := cs.History().Drop(v, n)
	for err == nil && len(cs.History().Unswept()) > 0 {
		err = cs.History().Sweep(v, blockstore.SweepLeaves)
	}
	return err
}
