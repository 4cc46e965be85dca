package repository

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

var sampleDir = flag.String("write-sample", "", "write a sample repository to this new directory")

// digest is the SHA-256 of a line with the size, and of a line with the offset and the content of each block that is
// not zeroes.
func (v *volume) digest() string {
	h := sha256.New()
	must(fmt.Fprintln(h, v.size))
	for _, n := range slices.Sorted(maps.Keys(v.blocks)) {
		if b := v.at(n); !bytes.Equal(b[:], zeroBlock[:]) {
			must(fmt.Fprintf(h, "%d %x\n", n*blockSize, b[:]))
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// WriteSample writes a repository with every kind of object to dir/repository, its key to dir/key, and the digest of
// each existing backup to dir/backups.json.
func WriteSample(t *testing.T, dir string) {
	s := newSite(t)
	v := newVolume(SliceSize + extentSize + 512)
	v.fill(s.rng, 0, 2*extentSize, text)
	v.fill(s.rng, 3*extentSize+blockSize, 2*blockSize, noise)
	v.fill(s.rng, SliceSize+extentSize-blockSize, mib, text)
	first := s.backupInFormat1(v)
	v.unmap(5*blockSize, 3*blockSize)
	v.fill(s.rng, extentSize+9*blockSize, 2*blockSize, text)
	v.fill(s.rng, SliceSize, blockSize, noise)
	second := s.backup(v, first.Ref)
	late := s.mem.Object(first.manifestName())
	s.prune(clusterA, first.Ref)
	s.mem.SetObject(first.manifestName(), late)

	v.resize(mib + 512)
	v.fill(s.rng, mib, blockSize, noise)
	v.fill(s.rng, extentSize+10*blockSize, blockSize, text)
	third := s.run(s.spec(clusterB, v, second.Ref))
	v.fill(s.rng, 0, blockSize, text)
	s.check(s.putMarker(t.Context(), tombstoneName(s.run(s.spec(clusterB, v, third.Ref)).Ref)))
	must(s.PlanBackup(t.Context(), s.spec(clusterB, v, third.Ref)))
	s.check(s.PutDocument(t.Context(), Document{clusterA, "description", second.ID, []byte("a document")}, 1))

	for _, name := range s.mem.Names() {
		path := filepath.Join(dir, "repository", name)
		s.check(os.MkdirAll(filepath.Dir(path), 0o750))
		s.check(os.WriteFile(path, s.mem.Object(name), 0o600))
	}
	s.check(WriteKeyFile(filepath.Join(dir, "key"), testKey))
	digests := map[string]string{second.manifestName(): s.content[second.Ref].digest(), third.manifestName(): s.content[third.Ref].digest()}
	s.check(os.WriteFile(filepath.Join(dir, "backups.json"), append(must(json.MarshalIndent(digests, "", "  ")), '\n'), 0o600))
}

// TestReleasedFormat opens a repository that the first release of each format wrote. Never change those samples: add
// another with -write-sample.
func TestReleasedFormat(t *testing.T) {
	if *sampleDir != "" {
		WriteSample(t, *sampleDir)
	}
	for format := formatOldest; format <= FormatNewest; format++ {
		checkSample(t, fmt.Sprint("testdata/format-", format))
	}
}

func checkSample(t *testing.T, sample string) {
	dir := t.TempDir()
	s := newSite(t)
	s.check(os.CopyFS(dir, os.DirFS(sample)))
	b := must(bucket.Open(bucket.Config{URL: filepath.Join(dir, "repository")}))
	s.Repository = must(Open(t.Context(), b, Options{Key: must(ReadKeyFile(filepath.Join(dir, "key"))), Pool: s.pool}))
	var want map[string]string
	s.check(json.Unmarshal(must(os.ReadFile(filepath.Join(dir, "backups.json"))), &want))
	got := map[string]string{}
	for _, b := range must(s.Scan(t.Context(), ScanSpec{})).Backups {
		v := newVolume(b.Size)
		s.check(runRestore(t.Context(), s.Repository, RestoreSpec{Backup: b.Ref, To: v, Size: v.size}))
		s.check(s.verify(VerifySpec{Backup: b.Ref, Data: true}))
		got[b.manifestName()] = v.digest()
		s.content[b.Ref] = v
	}
	if !maps.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	if documents, _, err := s.Documents(t.Context(), "", "description"); err != nil || len(documents) != 1 || string(documents[0].Content) != "a document" {
		t.Fatal(documents, err)
	}

	// This release continues its backups, and prunes it.
	refs := s.existing()
	s.ids = 100
	next := s.backup(s.content[refs[1]], refs[1])
	s.prune(clusterA, refs[0])
	s.prune(clusterB, refs[1])
	s.checkAll(next.Ref)
	if next.UploadedBytes != 0 {
		t.Errorf("a backup without changes uploads %d bytes", next.UploadedBytes)
	}
}
