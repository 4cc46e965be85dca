package repository

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// read returns what Read yields.
func (s *site) read(spec ReadSpec) (*volume, error) {
	v := newVolume(s.content[spec.Backup].size)
	end := spec.From
	return v, s.Read(s.t.Context(), spec, nil, func(offset int64, data []byte) error {
		if offset < end || offset+int64(len(data)) > v.size {
			return fmt.Errorf("%d+%d follows %d", offset, len(data), end)
		}
		end = offset + int64(len(data))
		for i, b := range slices.Collect(slices.Chunk(data, blockSize)) {
			n := offset/blockSize + int64(i)
			v.blocks[n] = new(block)
			copy(v.blocks[n][:], b)
		}
		return nil
	})
}

func TestRead(t *testing.T) {
	if testing.Short() {
		t.Skip("fills 96 MiB of buffers")
	}
	s := newSite(t)
	v := newVolume(SliceSize + extentSize + 512)
	for n := range int64(windowsMax*windowExtents + 9) {
		v.fill(s.rng, n*3*extentSize+n%70*blockSize, blockSize, text)
	}
	v.fill(s.rng, SliceSize-extentSize-blockSize, mib, noise)
	b := s.backup(v, Ref{})
	for _, from := range []int64{0, 5 * mib, SliceSize + blockSize, v.size} {
		v.unmap(0, from)
		s.check(must(s.read(ReadSpec{Backup: b.Ref, From: from})).diff(v))
	}
	s.expect(s.Read(t.Context(), ReadSpec{Backup: b.Ref}, nil, func(int64, []byte) error { return errInjected }), errInjected)
}

// The volume has the content of an older backup, changed by the case. The newer backup differs in one extent.
func TestRestoreWritesOnlyDifferences(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *site, v *volume, spec *RestoreSpec)
		// extents is the most that is written, and read the most that is read.
		extents, read int64
	}{
		"unchanged": {func(*site, *volume, *RestoreSpec) {}, 1, 0},
		"no base":   {func(_ *site, _ *volume, spec *RestoreSpec) { spec.Base = nil }, 1, 4},
		"flattened": {func(_ *site, v *volume, _ *RestoreSpec) { v.flatten() }, 1, 4},
		"written":   {func(s *site, v *volume, _ *RestoreSpec) { v.fill(s.rng, mib-blockSize, 3*mib, text) }, 2, 1},
		"unmapped":  {func(_ *site, v *volume, _ *RestoreSpec) { v.unmap(extentSize+blockSize, blockSize) }, 2, 1},
		"lost":      {func(_ *site, v *volume, _ *RestoreSpec) { v.blocks[70], v.blocks[900] = lostBlock, lostBlock }, 2, 0},
		"shrunk":    {func(_ *site, v *volume, _ *RestoreSpec) { v.resize(mib - 512) }, 2, 1},
		"grown": {func(s *site, v *volume, spec *RestoreSpec) {
			v.resize(20 * gib)
			v.fill(s.rng, 19*gib, blockSize, text)
			spec.Size = v.size
		}, 1, 0},
		"base snapshot gone": {func(_ *site, _ *volume, spec *RestoreSpec) { spec.Base.(*volume).gone = true }, 1, 4},
		"base backup gone":   {func(s *site, _ *volume, spec *RestoreSpec) { s.prune(clusterA, spec.BaseBackup) }, 1, 4},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			v := newVolume(5 * gib)
			v.fill(s.rng, 0, mib, text)
			v.fill(s.rng, SliceSize, blockSize, text)
			older := s.backup(v, Ref{})
			target := v.snapshot()
			v.fill(s.rng, 0, blockSize, text)
			v.unmap(blockSize, blockSize)
			v.unmap(SliceSize, blockSize)
			spec := RestoreSpec{Backup: s.backup(v, older.Ref).Ref, To: target, Size: v.size, Base: target.snapshot(), BaseBackup: older.Ref}
			c.change(s, target, &spec)
			current := target.snapshot()
			spec.Current = current
			target.resize(spec.Size)
			s.check(runRestore(t.Context(), s.Repository, spec))
			s.check(target.diff(v))
			if target.written > c.extents*extentSize || current.read > c.read*extentSize || len(target.blocks) != len(v.blocks) {
				t.Errorf("wrote %d and read %d bytes, and left %d blocks", target.written, current.read, len(target.blocks))
			}
		})
	}
}

func TestDamageIsFound(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	other := s.backup(v, Ref{})
	restore := RestoreSpec{Backup: refs[0], To: newVolume(v.size), Size: v.size}
	for _, name := range s.originals(refs[0].ID) {
		intact := s.mem.Object(s.alone(name))
		end := s.dataEnd(name)
		isPack := strings.Contains(name, "/data/")
		twin := s.names(strings.Split(name, "/")[2] + "/" + other.ID)[0]
		for i, damage := range []func(){
			func() { s.mem.SetObject(name, intact[:end-1]) },
			func() { s.mem.SetObject(name, []byte{}) },
			func() { s.mem.SetObject(name, s.mem.Object(twin)) },
			func() { s.flip(name, headerSize) },
			func() { s.flip(name, end-1) },
			func() { s.flip(name, 7) },
			func() { s.flip(name, 8) },
			func() { s.flip(name, headerSize-1) },
		} {
			damage()
			s.expect(s.verify(VerifySpec{Backup: refs[0], Data: true}), ErrDamaged, name)
			if !isPack || i < 2 {
				s.expect(s.verify(VerifySpec{Backup: refs[0]}), ErrDamaged, name)
			}
			if !isPack || i < 5 { // a restore does not read the header of a pack
				s.expect(runRestore(t.Context(), s.Repository, restore), ErrDamaged, name)
			}
			s.mem.SetObject(name, intact)
		}
	}
	s.check(s.verify(VerifySpec{Backup: refs[0], Data: true}))
	restore.Size -= 512
	s.expect(runRestore(t.Context(), s.Repository, restore), ErrInvalid)
}

// The checksums from the snapshot find data that was changed in the worker's memory before it was encrypted.
func TestCorruptionBeforeEncryption(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	e := must(s.readIndex(t.Context(), must(s.manifest(t.Context(), refs[0])), 0))[1]
	object := s.mem.Object(e.pack.Name)
	c := s.cipher(e.pack.Name, e.pack.Salt)
	plain := must(c.open(nil, object[e.offset:][:e.length], e.offset))
	plain[100] ^= 1
	c.seal(object[:e.offset], plain)
	s.mem.SetObject(e.pack.Name, object)
	s.expect(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: refs[0], To: newVolume(v.size), Size: v.size}), ErrDamaged, "block checksums")
}
