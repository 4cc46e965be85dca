package repository

import (
	"errors"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func (s *site) reopen() *Repository {
	return must(Open(s.t.Context(), s.mem, Options{Key: testKey, Pool: s.pool}))
}

// scatter writes single blocks at random places.
func (s *site) scatter(v *volume, blocks int) {
	for _, n := range s.rng.Perm(int(v.size / blockSize))[:blocks] {
		v.fill(s.rng, int64(n)*blockSize, blockSize, noise)
	}
}

// restoreCost restores a backup, and returns what that has asked of the bucket.
func (s *site) restoreCost(ref Ref) buckettest.Counters {
	s.dropCache()
	s.mem.ResetCounters()
	s.checkRestores(ref)
	return s.mem.Counters()
}

// scatteredBackups makes backups that each follow some scattered writes, and returns the last one and all that they
// have uploaded, relative to the writes. It prunes as it goes.
func (s *site) scatteredBackups(v *volume, last Ref, backups, blocks int) (Ref, float64) {
	var uploaded int64
	var old []Ref
	for range backups {
		s.scatter(v, blocks)
		s.mem.ResetCounters()
		next := s.backup(v, last).Ref
		uploaded += s.mem.Counters().BytesWritten
		delete(s.content, last)
		old = append(old, last)
		last = next
		if len(old) == 50 {
			s.prune(clusterA, old...)
			old = nil
		}
	}
	s.prune(clusterA, old...)
	return last, float64(uploaded) / float64(backups*blocks*blockSize)
}

func TestScatteredWrites(t *testing.T) {
	testenv.Slow(t)
	s := newSite(t)
	s.pool = NewPool(MemoryDefault)
	v := newVolume(2 * windowSize)
	if testing.Short() {
		v.size = windowSize / 4
	}
	blocks := int(v.size / blockSize / 100)
	v.fill(s.rng, 0, v.size, noise)
	last, first := s.scatteredBackups(v, s.backup(v, Ref{}).Ref, 1, blocks)
	read := s.content[last].read
	one := s.restoreCost(last)
	last, average := s.scatteredBackups(v, last, 99, blocks)
	hundred := s.restoreCost(last)
	t.Logf("uploads: %.2f times the writes, then %.2f; restores: %+v, then %+v", first, average, one, hundred)
	if first > 1.1 || average > 1.5 || read > int64(2*blocks*blockSize) {
		t.Errorf("the first backup reads %d bytes; uploads are %.2f and %.2f times the writes", read, first, average)
	}
	if hundred.BytesRead > 2*one.BytesRead || int64(hundred.Gets) > int64(one.Gets)+2*windowPacksMax {
		t.Errorf("a restore after one backup: %+v, after 100: %+v", one, hundred)
	}
	s.check(s.verify(VerifySpec{Backup: last, Data: true}))
}

// However long a schedule has run, a restore and the repository stay small.
func TestHistoryStaysBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("makes thousands of backups")
	}
	for _, blocks := range []int{8, 80} {
		s := newSite(t)
		s.pool = NewPool(MemoryDefault)
		v := newVolume(windowSize)
		v.fill(s.rng, 0, v.size, noise)
		last := s.backup(v, Ref{}).Ref
		const rounds = 6
		total := 0.0
		for range rounds {
			var factor float64
			last, factor = s.scatteredBackups(v, last, 100, blocks)
			total += factor
			var stored int64
			for _, name := range s.mem.Names() {
				stored += int64(len(s.mem.Object(name)))
			}
			c := s.restoreCost(last)
			t.Logf("%d blocks: uploads %.2f, stored %.2f, %+v", blocks, factor, float64(stored)/float64(v.size), c)
			if int64(c.Gets) > 2*windowPacksMax || c.BytesRead > 3*v.size || stored > 4*v.size {
				t.Errorf("%d blocks: %d bytes are stored, and a restore takes %+v", blocks, stored, c)
			}
		}
		if total/rounds > 2 {
			t.Errorf("%d blocks: uploads are %.2f times the writes", blocks, total/rounds)
		}
	}
}

func TestStandbyMovesOnlyChangedBlocks(t *testing.T) {
	s := newSite(t)
	s.pool = NewPool(MemoryDefault)
	v := newVolume(8 * mib)
	v.fill(s.rng, 0, v.size, noise)
	last := s.backup(v, Ref{}).Ref
	standby := v.snapshot()
	const blocks = 50
	for round := range 10 {
		s.scatter(v, blocks)
		v.unmap(int64(round)*extentSize, blockSize)
		next := s.backup(v, last).Ref
		current := standby.snapshot()
		standby.written = 0
		s.mem.ResetCounters()
		s.check(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: next, To: standby, Size: v.size, Current: current, Base: current, BaseBackup: last}))
		s.check(standby.diff(v))
		if c := s.mem.Counters(); standby.written > blocks*blockSize || current.read > 0 || c.BytesRead > blocks*blockSize*5/4 || c.Gets > 12 {
			t.Errorf("round %d: wrote %d and read %d bytes, with %+v", round, standby.written, current.read, c)
		}
		last = next
	}
}

// A volume goes from any backup to any other, also backwards, and reads no index that both have.
func TestRestoreBetweenAnyBackups(t *testing.T) {
	s := newSite(t)
	v := newVolume(2 * mib)
	v.fill(s.rng, 0, v.size-extentSize, text)
	refs := []Ref{s.backup(v, Ref{}).Ref}
	for i := range 10 {
		for range 3 {
			offset := (s.rng.Int64N(8) + 7*extentBlocks - 4) * blockSize
			v.fill(s.rng, offset, 2*blockSize, text)
			v.unmap(offset+s.rng.Int64N(4)*blockSize, blockSize)
		}
		refs = append(refs, s.backup(v, refs[i]).Ref)
	}
	for i, from := range refs {
		for j, to := range refs {
			s.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
				if j > i && i > 0 && strings.Contains(c.Name, refs[0].ID) {
					t.Errorf("from %d to %d: %s is read", i, j, c.Name)
				}
				return buckettest.Fault{}
			})
			got := s.content[from].snapshot()
			s.check(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: to, To: got, Size: v.size, Current: s.content[from], Base: s.content[from], BaseBackup: from}))
			s.check(got.diff(s.content[to]))
		}
	}
}

// layered returns a volume and its only backup, whose slice has three layers.
func (s *site) layered() (*volume, Ref, []layer) {
	v := newVolume(mib)
	v.fill(s.rng, 0, v.size, noise)
	first := s.backup(v, Ref{})
	v.fill(s.rng, 0, 8*blockSize, noise)
	second := s.backup(v, first.Ref)
	v.fill(s.rng, extentSize, blockSize, noise)
	third := s.backup(v, second.Ref)
	s.prune(clusterA, first.Ref, second.Ref)
	_, layers, err := s.readLayers(s.t.Context(), must(s.manifest(s.t.Context(), third.Ref)), 0)
	if err != nil || len(layers) != 3 {
		s.t.Fatal(layers, err)
	}
	return v, third.Ref, layers
}

func TestDamagedLayer(t *testing.T) {
	for i := range 3 {
		for _, missing := range []bool{false, true} {
			s := newSite(t)
			v, ref, layers := s.layered()
			next := s.backup(v, ref).Ref // which also fills the cache
			name := s.alone(layers[i].Index)
			intact := s.mem.Object(name)
			s.flip(name, headerSize)
			if missing {
				s.mem.SetObject(name, nil)
			}
			s.expect(s.verify(VerifySpec{Backup: ref, Cluster: clusterA}), ErrDamaged, name)

			// A prune keeps what the layer may name.
			c := s.clone()
			if result := c.prune(clusterA); len(result.Warnings) == 0 {
				t.Errorf("a prune does not warn about %s", name)
			}
			c.mem.SetObject(name, intact)
			c.checkAll(ref, next)

			repaired := s.backup(v, next).Ref
			s.prune(clusterA, ref, next)
			s.checkAll(repaired)
			s.checkTidy(clusterA)
		}
	}
}

func TestDamagedPieceCostsOnlyItsBlocks(t *testing.T) {
	s := newSite(t)
	v, ref, layers := s.layered()
	name := strings.Replace(layers[1].Index, "/index/", "/data/", 1) + "-0"
	s.flip(name, s.dataEnd(name)-1)
	if lost := s.checkRescue(ref); lost.Bytes != 8*blockSize {
		t.Errorf("a record of 8 blocks costs %v", lost)
	}
	if found := s.scrub([]Ref{ref}, nil); len(found) != 1 {
		t.Errorf("the scrub finds %v", found)
	}
	repaired := s.backup(v, ref)
	s.prune(clusterA, ref)
	s.checkAll(repaired.Ref)
	s.checkTidy(clusterA)
	if repaired.UploadedBytes > 9*blockSize {
		t.Errorf("uploaded %d bytes for 8 blocks", repaired.UploadedBytes)
	}
}

// FuzzFormat2Index checks that whatever passes as a layer can be downloaded within the buffers.
func FuzzFormat2Index(f *testing.F) {
	s := newSite(f)
	v, ref, layers := s.layered()
	m := must(s.manifest(f.Context(), ref))
	x := must(s.readIndex(f.Context(), m, 0))
	packs, entries := x.encodeLayer(x.changesSince(new(index)))
	f.Add(entries)
	f.Add(entries[:len(entries)-1])
	f.Fuzz(func(t *testing.T, entries []byte) {
		x := must(s.readIndex(t.Context(), m, 0))
		_, err := x.apply(&indexObject{indexHead: indexHead{Packs: packs}, ref: layers[2].indexRef, entries: entries})
		if errors.Join(err, x.checkSize(m.Slices[0], v.size)) != nil {
			return
		}
		share := must(s.pool.reserve(t.Context(), false))
		defer share.release()
		if _, err := s.copyIntact(t.Context(), share, 0, x.extents(), newVolume(v.size).Write, nil); err != nil {
			t.Fatal(err)
		}
	})
}
