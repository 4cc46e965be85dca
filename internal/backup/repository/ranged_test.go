package repository

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func (s *site) ranged(ref Ref) RangedSpec { return RangedSpec{Backup: ref, Size: s.content[ref].size} }

// rangedSite has a pool of its own, so that its cache is empty.
func rangedSite(t *testing.T) *site {
	s := newSite(t)
	s.pool = newSmallPool()
	return s
}

// checkReadAt checks that a range has the content of a backup, apart from the lost ranges that it returns.
func (s *site) checkReadAt(ref Ref, offset, length int64) []volumeio.Range {
	s.t.Helper()
	data := bytes.Repeat([]byte{0xee}, int(length))
	lost, err := s.ReadAt(s.t.Context(), s.ranged(ref), offset, data)
	s.check(err)
	for at := offset; at < offset+length; at += blockSize {
		if !covers(lost, at) && !bytes.Equal(data[at-offset:][:blockSize], s.content[ref].at(at / blockSize)[:]) {
			s.t.Fatalf("the block at offset %d differs", at)
		}
	}
	return lost
}

func covers(ranges []volumeio.Range, offset int64) bool {
	for _, r := range ranges {
		if r.Offset <= offset && offset < r.Offset+r.Length {
			return true
		}
	}
	return false
}

func (s *site) dataRanges(ref Ref) (all []volumeio.Range) {
	s.t.Helper()
	for at, end := int64(0), padded(s.content[ref].size); at < end; {
		data, next, err := s.DataRanges(s.t.Context(), s.ranged(ref), at, min(end, at+3*gib+blockSize))
		s.check(err)
		all, at = append(all, data...), next
	}
	return all
}

func TestRangedReads(t *testing.T) {
	s := rangedSite(t)
	const first = SliceSize - 2*mib
	v := newVolume(SliceSize + 2*mib - 512)
	v.fill(s.rng, first, 3*mib, noise)
	var ref Ref
	for range 6 {
		for range 30 {
			offset, length := first+s.rng.Int64N(1024)*blockSize, (1+s.rng.Int64N(9))*blockSize
			if kind := content(s.rng.IntN(4)); kind <= zeroes {
				v.fill(s.rng, offset, length, kind)
			} else {
				v.unmap(offset, length)
			}
		}
		ref = s.backup(v, ref).Ref
		s.checkReadAt(ref, first, 4*mib)
		for range 40 {
			block := s.rng.Int64N(1024)
			if lost := s.checkReadAt(ref, first+block*blockSize, (1+s.rng.Int64N(min(100, 1024-block)))*blockSize); lost != nil {
				t.Fatalf("lost: %v", lost)
			}
		}
		data := s.dataRanges(ref)
		for at := int64(first); at < v.size; at += blockSize {
			if want := *v.at(at / blockSize) != zeroBlock; covers(data, at) != want {
				t.Fatalf("offset %d has data: %v, but the ranges are %v", at, want, data)
			}
		}
	}
	_, err := s.ReadAt(t.Context(), RangedSpec{Backup: ref, Size: gib}, 0, make([]byte, blockSize))
	s.expect(err, ErrInvalid, "the destination only")
}

func TestFirstRangedReadOfSparseTerabyte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := rangedSite(t)
		v := newVolume(1 << 40)
		for slice := range int64(8) {
			v.fill(s.rng, slice*32*SliceSize, 8*blockSize, noise)
		}
		ref := s.backup(v, Ref{}).Ref
		s.dropCache()
		s.checkReadAt(ref, gib*5, blockSize) // a slice without data needs only the manifest
		s.mem.ResetCounters()
		s.mem.SetHook(func(buckettest.Call) buckettest.Fault {
			time.Sleep(100 * time.Millisecond)
			return buckettest.Fault{}
		})
		began := time.Now()
		var readers sync.WaitGroup
		for block := range int64(8) {
			readers.Go(func() {
				if _, err := s.ReadAt(t.Context(), s.ranged(ref), 64*SliceSize+block*blockSize, make([]byte, blockSize)); err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
		if took, calls := time.Since(began), s.mem.Counters().Calls(); took != 200*time.Millisecond || calls != 1+8 {
			t.Errorf("the reads took %v and %d requests, want one for the index and one for each record", took, calls)
		}
	})
}

func TestRangedReadOfDamage(t *testing.T) {
	setup := func(t *testing.T) (*site, Ref, *extent) {
		s := rangedSite(t)
		v := newVolume(8 * gib)
		v.fill(s.rng, 0, 3*extentSize, noise)
		v.fill(s.rng, SliceSize, extentSize, text)
		ref := s.backup(v, Ref{}).Ref
		return s, ref, must(s.readIndex(t.Context(), must(s.manifest(t.Context(), ref)), 0))[1]
	}
	second := []volumeio.Range{{Offset: extentSize, Length: extentSize, Data: true}}
	for name, damage := range map[string]func(*site, *extent){
		"flipped":    func(s *site, e *extent) { s.flip(e.pack.Name, e.offset+kib) },
		"unreadable": func(s *site, e *extent) { s.mem.SetUnreadable(e.pack.Name, int64(e.offset+kib)) },
	} {
		t.Run(name, func(t *testing.T) {
			s, ref, record := setup(t)
			damage(s, record)
			if lost := s.checkReadAt(ref, 0, mib); !reflect.DeepEqual(lost, second) {
				t.Errorf("lost %v, want %v", lost, second)
			}
		})
	}
	t.Run("index", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s, ref, _ := setup(t)
			index := s.alone(must(s.manifest(t.Context(), ref)).Slices[0].Index)
			s.flip(index, -1)
			if data := s.dataRanges(ref); !covers(data, SliceSize-blockSize) || !covers(s.checkReadAt(ref, gib, blockSize), gib) {
				t.Errorf("a slice with a damaged index has holes: %v", data)
			}
			s.flip(index, -1)
			time.Sleep(damageLife)
			if lost := s.checkReadAt(ref, 0, mib); lost != nil {
				t.Errorf("lost after the repair: %v", lost)
			}
		})
	})
	t.Run("pruned", func(t *testing.T) {
		s, ref, _ := setup(t)
		s.checkReadAt(ref, 0, blockSize)
		manifest := must(s.manifest(t.Context(), ref))
		s.prune(clusterA, ref)
		for _, offset := range []int64{0, SliceSize} { // with and without a cached index
			s.remember(ref.manifestName(), manifest, 0)
			_, err := s.ReadAt(t.Context(), s.ranged(ref), offset, make([]byte, blockSize))
			s.expect(err, ErrGone)
		}
		_, _, err := s.DataRanges(t.Context(), s.ranged(ref), SliceSize, 8*gib)
		s.expect(err, ErrGone)
	})
	t.Run("away", func(t *testing.T) {
		s, ref, _ := setup(t)
		for _, part := range []string{"/index/", "/data/"} {
			s.refuse(func(c buckettest.Call) bool { return strings.Contains(c.Name, part) }, errInjected)
			_, err := s.ReadAt(t.Context(), s.ranged(ref), 0, make([]byte, blockSize))
			s.expect(err, errInjected)
		}
	})
}

func TestIndexCacheIsBounded(t *testing.T) {
	var c indexCache
	x := new(index)
	load := func(name string, err error) bool {
		e, missing := c.use(cacheKey{name: name})
		if missing {
			c.store(e, x, err)
		}
		return missing
	}
	for i := range 2 * indexCacheMax / x.memory() {
		load("used", nil)
		load(strings.Repeat("x", i), nil)
	}
	if size := len(c.entries) * x.memory(); size > indexCacheMax || load("used", nil) || !load("x", nil) {
		t.Errorf("the cache has %d bytes, or not the indexes that were used last", size)
	}
	load("canceled", context.Canceled)
	if !load("canceled", errors.New("away")) || !load("canceled", nil) {
		t.Error("a temporary error was cached")
	}
}

func TestManifestHasIdentity(t *testing.T) {
	s := newSite(t)
	plain := s.backup(newVolume(mib), Ref{})
	spec := s.spec(clusterA, newVolume(mib), plain.Ref)
	spec.Backup.Identity = &Identity{Serial: []byte("  \xffbeaf11"), Designators: [][]byte{{1, 3, 0, 1, 0x60}}}
	s.run(spec)
	s.dropCache()
	found := must(s.Scan(t.Context(), ScanSpec{})).Backups
	if found[0].Identity != nil || bytes.Contains(mustJSON(plain), []byte("identity")) || !reflect.DeepEqual(found[1].Identity, spec.Backup.Identity) {
		t.Errorf("the identities are %v and %v", found[0].Identity, found[1].Identity)
	}
}
