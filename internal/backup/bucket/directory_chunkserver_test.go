package bucket_test

import (
	"os"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// TestDirectoryOfChunkserver: no bucket is started there, but one that is already there keeps working.
func TestDirectoryOfChunkserver(t *testing.T) {
	top := t.TempDir()
	writeFile(t, top+"/disk/CHUNKSERVER", "")
	writeFile(t, top+"/disk/old/config", "data")
	must(t, os.Symlink("disk/old", top+"/link"))
	at := func(dir string) bucket.Bucket { return open(t, bucket.Config{URL: top + dir}) }
	for _, dir := range []string{"/disk", "/disk/new", "/link/new"} {
		wantError(t, at(dir).Create(t.Context(), "config", nil), bucket.ErrNoBucket, "data directory of a chunkserver")
	}
	wantFiles(t, top+"/disk", "CHUNKSERVER", "old", "old/config")
	must(t, at("/disk2").Create(t.Context(), "config", nil))
	must(t, at("/disk/old").Create(t.Context(), "packs/x", nil))
	wantObject(t, at("/disk/old"), "config", []byte("data"))
}
