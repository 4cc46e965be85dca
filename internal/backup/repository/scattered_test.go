package repository

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// weekDefault is the size for which the test has a limit for uploads. More backups of a larger slice merge more packs.
const weekDefault = 64

var weekMiB = flag.Int("week-mib", weekDefault, "data in each of the slices of TestWeekOfScatteredWrites")

// journal is a volume whose blocks are computed from the number of the write that has set them, so that snapshots cost nothing.
// The start of each slice has data.
type journal struct {
	slices, blocksPerSlice int64
	// writes has the block of each write, and byBlock the numbers of the writes to each block, in ascending order.
	writes  []int64
	byBlock map[int64][]int
}

// instant is a journal after some of its writes.
type instant struct {
	*journal
	after int
}

func (j *journal) scatter(rng *rand.Rand, count int) instant {
	for range count {
		n := rng.Int64N(j.slices)*(SliceSize/blockSize) + rng.Int64N(j.blocksPerSlice)
		j.byBlock[n] = append(j.byBlock[n], len(j.writes))
		j.writes = append(j.writes, n)
	}
	return instant{j, len(j.writes)}
}

func (j *journal) Size() int64 { return j.slices * SliceSize }

// since returns the blocks that were written after an earlier instant.
func (at instant) since(earlier instant) []int64 {
	return slices.Compact(slices.Sorted(slices.Values(at.writes[earlier.after:at.after])))
}

func (at instant) Changes(_ context.Context, from volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	var list []volumeio.Range
	if earlier, ok := from.(instant); ok {
		for _, n := range at.since(earlier) {
			list = append(list, volumeio.Range{Offset: n * blockSize, Length: blockSize, Data: true})
		}
	} else {
		for slice := range at.slices {
			list = append(list, volumeio.Range{Offset: slice * SliceSize, Length: at.blocksPerSlice * blockSize, Data: true})
		}
	}
	for _, r := range list {
		if r.Offset < offset || r.Offset >= offset+length {
			continue
		}
		if err := f(r); err != nil {
			return err
		}
	}
	return nil
}

func (at instant) Read(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	for i := range crcs {
		n := offset/blockSize + int64(i)
		version, _ := slices.BinarySearch(at.byBlock[n], at.after)
		rng := rand.NewPCG(uint64(n), uint64(version))
		block := data[i*blockSize:][:blockSize]
		for word := range slices.Chunk(block, 8) {
			binary.LittleEndian.PutUint64(word, rng.Uint64())
		}
		crcs[i] = crc32.Checksum(block, castagnoli)
	}
	return nil
}

// checkWrites checks that the blocks in got are those of an instant, and that they include all that have changed since an earlier one.
func (at instant) checkWrites(got *volume, earlier instant) error {
	want := new(block)
	for _, n := range slices.Concat(at.since(earlier), slices.Collect(maps.Keys(got.blocks))) {
		err := at.Read(context.Background(), n*blockSize, want[:], make([]uint32, 1))
		if err != nil || !bytes.Equal(got.at(n)[:], want[:]) {
			return errors.Join(err, fmt.Errorf("block %d differs", n))
		}
	}
	return nil
}

// bytesIn returns the size of the objects whose names contain part.
func (s *site) bytesIn(part string) (size int64) {
	for _, name := range s.originals(part) {
		size += int64(len(s.mem.Object(name)))
	}
	return size
}

// TestWeekOfScatteredWrites gives two slices the wear of 500 random writes a second on 1 TiB for a week. Each backup
// changes 117 blocks of a slice, as one minute does there. With -week-mib 4096, there are as many backups as there.
func TestWeekOfScatteredWrites(t *testing.T) {
	testenv.Slow(t)
	cryptotest.SetGlobalRandom(t, 1) // the salt of a pack decides when it is uploaded again
	const perSlice, minutes = 117, 7 * 24 * 60
	s := newSite(t)
	s.pool = NewPool(MemoryDefault)
	j := &journal{slices: 2, blocksPerSlice: int64(*weekMiB) * mib / blockSize, byBlock: map[int64][]int{}}
	var refs []Ref
	var instants []instant
	backUp := func(writes int, withBase bool) Backup {
		spec := s.spec(clusterA, newVolume(j.Size()), Ref{})
		at := j.scatter(s.rng, writes)
		spec.Snapshot = at
		spec.Backup.Scheduled = true
		if len(refs) > 0 {
			spec.Backup.Parent = refs[len(refs)-1]
		}
		if withBase {
			spec.Base = instants[len(instants)-1]
		}
		refs = append(refs, spec.Backup.Ref)
		instants = append(instants, at)
		return s.run(spec)
	}
	backUp(0, false)

	backups := minutes * *weekMiB / (SliceSize / mib)
	var uploaded, downloaded, changed float64
	for i := range backups + backups/3 {
		s.mem.ResetCounters()
		backUp(2*perSlice, true)
		if c := s.mem.Counters(); i >= backups {
			uploaded += float64(c.BytesWritten)
			downloaded += float64(c.BytesRead)
			changed += 2 * perSlice * blockSize
		}
		if len(refs) > 100 {
			s.prune(clusterA, refs[:len(refs)-1]...)
			refs = refs[len(refs)-1:]
		}
	}
	t.Logf("after a week, a backup uploads %.2f and downloads %.2f times the change", uploaded/changed, downloaded/changed)
	if *weekMiB == weekDefault && uploaded > 2*changed || downloaded > changed/2 {
		t.Error("that is too much")
	}

	// A standby has the content of a backup that is pruned.
	applied := instants[len(instants)-1]
	for range 10 {
		backUp(2*perSlice, true)
	}
	s.prune(clusterA, refs[:len(refs)-1]...)
	newest := instants[len(instants)-1]
	s.dropCache()
	s.mem.ResetCounters()
	standby := newVolume(j.Size())
	s.check(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: refs[len(refs)-1], To: standby, Size: j.Size(), Current: applied}))
	s.check(newest.checkWrites(standby, applied))
	read := s.mem.Counters().BytesRead
	change := int64(len(newest.since(applied))) * blockSize
	indexes := s.bytesIn("/index/")
	hashes := s.bytesIn("/data/") * (blockHashSize + hashEntrySize) / blockSize
	t.Logf("a standby downloads %d KiB for a change of %d KiB; indexes have %d KiB, hashes at most %d KiB, packs %d KiB",
		read/kib, change/kib, indexes/kib, hashes/kib, s.bytesIn("/data/")/kib)
	if read > indexes+hashes+2*change || standby.written != change {
		t.Errorf("it downloads too much, or has written %d bytes", standby.written)
	}

	// After a recovery, a backup has no snapshot of its parent. The first one here also merges the packs that are due.
	backUp(2*perSlice, false)
	if b := backUp(2*perSlice, false); b.UploadedBytes > 2*indexes+change {
		t.Errorf("a backup without a base uploads %d bytes", b.UploadedBytes)
	}
	s.check(s.verify(VerifySpec{Backup: refs[len(refs)-1], Data: true}))
}

func TestComparesPatchedExtents(t *testing.T) {
	s := newSite(t)
	v, ref, _ := s.layered()
	standby := v.snapshot()
	v.fill(s.rng, 20*blockSize, blockSize, noise)
	v.unmap(21*blockSize, blockSize)
	spec := s.spec(clusterA, v, ref)
	spec.Base = nil
	next := s.run(spec)
	s.prune(clusterA, ref)
	s.checkAll(next.Ref)

	s.mem.ResetCounters()
	s.check(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: next.Ref, To: standby, Size: v.size, Current: standby.snapshot()}))
	s.check(standby.diff(v))
	if c := s.mem.Counters(); next.UploadedBytes > 2*blockSize || standby.written != blockSize || c.BytesRead > 4*blockSize {
		t.Errorf("for one block, a backup uploads %d bytes, and a restore writes %d with %+v", next.UploadedBytes, standby.written, c)
	}
}
