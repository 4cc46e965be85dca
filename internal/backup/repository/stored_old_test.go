package repository

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func (x *index) encodeFormat1() (packs []*pack, entries []byte) {
	numbers := map[*pack]int{}
	for _, e := range x.extents() {
		n, ok := numbers[e.pack]
		if !ok {
			n, numbers[e.pack] = len(packs), len(packs)
			packs = append(packs, e.pack)
		}
		for _, field := range [...]int{e.number, n, e.offset, e.length} {
			entries = binary.LittleEndian.AppendUint32(entries, uint32(field))
		}
		entries = binary.LittleEndian.AppendUint64(entries, e.blocks)
		entries = binary.LittleEndian.AppendUint32(entries, e.crc)
		entries = append(entries, e.hash[:]...)
	}
	return packs, entries
}

// writeFormat1 stores x, which is not empty and has no pieces, as an index of format 1.
func (r *Repository) writeFormat1(ctx context.Context, name objectName, slice uint32, x *index) (sliceRef, error) {
	packs, entries := x.encodeFormat1()
	ref := x.describe(name, slice)
	object, split := r.sealIndex(ref.Index, indexHead{Slice: slice, Packs: packs}, entries)
	ref.Split = split
	ref.Size = int64(len(object))
	return ref, r.bucket.Put(ctx, ref.Index, object)
}

// newOldSite returns a site whose ashlar.json has format 1.
func newOldSite(t *testing.T) *site {
	s := newSite(t)
	s.format = formatOldest
	s.mem.SetObject(configName, mustJSON(s.config()))
	s.Repository = s.reopen()
	return s
}

// backupInFormat1 makes a full backup with indexes of format 1, and without hashes and copies.
func (s *site) backupInFormat1(v *volume) Backup {
	ctx := s.t.Context()
	spec := s.spec(clusterA, v, Ref{})
	plan := must(s.PlanBackup(ctx, spec))
	results := map[uint32][]byte{}
	for slice := uint32(0); int64(slice)*SliceSize < v.size; slice++ {
		var result sliceResult
		s.check(json.Unmarshal(must(s.BackupSlice(ctx, spec, plan.State, slice, nil)), &result))
		x := new(index)
		must(x.apply(must(s.readIndexObject(ctx, result.Ref.indexRef, slice))))
		for p := range x.packUse() {
			s.mem.SetObject(p.Name, s.mem.Object(p.Name)[:p.Hashes])
			p.Size, p.Hashes = p.Hashes, 0
		}
		name, _ := parseObjectName(result.Ref.Index)
		result.Ref = must(s.writeFormat1(ctx, name, slice, x))
		s.check(s.mem.Delete(ctx, result.Ref.Index+copySuffix))
		results[slice] = mustJSON(result)
	}
	b := must(s.FinishBackup(ctx, spec, plan.State, results))
	s.check(s.mem.Delete(ctx, b.manifestName()+copySuffix))
	s.dropCache()
	return b
}

// Backups continue one of format 1 with layers, and leave ashlar.json as it is.
func TestLayersOnFormat1(t *testing.T) {
	s := newOldSite(t)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Put && c.Name == configName }, bucket.ErrDenied)
	v := newVolume(SliceSize + mib)
	v.fill(s.rng, SliceSize-mib, 2*mib, noise)
	first := s.backupInFormat1(v)

	v.fill(s.rng, SliceSize-blockSize, blockSize, noise)
	second := s.backup(v, first.Ref)
	v.fill(s.rng, SliceSize+blockSize, blockSize, noise)
	third := s.backup(v, second.Ref)
	if second.UploadedBytes > 2*blockSize || third.UploadedBytes > 2*blockSize {
		t.Errorf("a changed block uploads %d and %d bytes", second.UploadedBytes, third.UploadedBytes)
	}
	s.checkAll(first.Ref, second.Ref, third.Ref)

	s.prune(clusterA, first.Ref, second.Ref)
	s.checkAll(third.Ref)
	if format := s.reopen().Format(); format != formatOldest {
		t.Errorf("the format is %d", format)
	}
}

func TestUpgradeInBucketThatRefusesOverwrites(t *testing.T) {
	s := newOldSite(t)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Put && c.Name == configName }, bucket.ErrDenied)
	err := s.Upgrade(t.Context())
	s.expect(err, bucket.ErrDenied, "store this line")
	if s.Format() != formatOldest {
		t.Fatal("the refused upgrade has changed the format")
	}
	s.mem.SetObject(configName, []byte(err.Error()[strings.Index(err.Error(), "{"):]))
	s.check(s.reopen().Upgrade(t.Context()))
}
