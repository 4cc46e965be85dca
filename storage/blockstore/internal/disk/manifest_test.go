package disk

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

const (
	manifestTestDir   = "store"
	manifestTestIndex = manifestTestDir + "/" + indexName
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeKeys makes the keys [from, to) durable in one batch.
func writeKeys(t *testing.T, x *Index, from, to byte) {
	t.Helper()
	b := x.DB.NewBatch()
	for k := from; k < to; k++ {
		must(t, b.Set([]byte{0xf0, k}, []byte{k}, nil))
	}
	must(t, x.Write(b))
	must(t, b.Close())
}

// countKeys returns how many keys of writeKeys the index has.
func countKeys(t *testing.T, x *Index) (n int) {
	t.Helper()
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{0xf0}})
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	must(t, it.Close())
	return n
}

// rewrite replaces the content of a file.
func rewrite(t *testing.T, fs pebblevfs.FS, name string, content []byte) {
	t.Helper()
	f, err := fs.Create(name, pebblevfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(content)
	must(t, errors.Join(err, f.Close()))
}

// listIndex returns the names of the index's files.
func listIndex(t *testing.T, fs pebblevfs.FS) []string {
	t.Helper()
	names, err := fs.List(manifestTestIndex)
	must(t, err)
	slices.Sort(names)
	return names
}

// TestDamagedManifest damages each byte of a manifest, and cuts it at each length. The index must then be refused and
// left as it is, or have the keys of a whole number of batches.
func TestDamagedManifest(t *testing.T) {
	const batch = 10
	intact := pebblevfs.NewMem()
	for run := range byte(2) { // each run starts a new manifest
		x, err := OpenIndex(manifestTestDir, intact, 1<<20, run == 0, NewPoison(zap.NewNop()))
		must(t, err)
		writeKeys(t, x, 2*run*batch, (2*run+1)*batch)
		writeKeys(t, x, (2*run+1)*batch, (2*run+2)*batch)
		must(t, x.Close())
	}
	desc, err := pebble.Peek(manifestTestIndex, intact)
	must(t, err)
	f, err := intact.Open(desc.ManifestFilename)
	must(t, err)
	manifest, err := io.ReadAll(f)
	must(t, errors.Join(err, f.Close()))

	damaged := map[string][]byte{}
	for i := range manifest {
		inverted := slices.Clone(manifest)
		inverted[i] ^= 0xff
		damaged[fmt.Sprintf("byte %d inverted", i)] = inverted
		damaged[fmt.Sprintf("cut to %d bytes", i)] = slices.Clone(manifest[:i])
	}
	for name, open := range map[string]func(pebblevfs.FS) (*Index, error){
		"ReadIndex": func(fs pebblevfs.FS) (*Index, error) { return ReadIndex(manifestTestDir, fs, 1<<20) },
		"OpenIndex": func(fs pebblevfs.FS) (*Index, error) {
			return OpenIndex(manifestTestDir, fs, 1<<20, false, NewPoison(zap.NewNop()))
		},
	} {
		opened := 0
		for damage, content := range damaged {
			fs := pebblevfs.NewMem()
			_, err := pebblevfs.Clone(intact, fs, manifestTestIndex, manifestTestIndex)
			must(t, err)
			rewrite(t, fs, desc.ManifestFilename, slices.Clone(content))
			files := listIndex(t, fs)
			x, err := open(fs)
			if err != nil {
				if !errors.As(err, new(*extent.CorruptError)) || !slices.Equal(listIndex(t, fs), files) {
					t.Fatalf("%s, %s: %v, with the files %v instead of %v", name, damage, err, listIndex(t, fs), files)
				}
				continue
			}
			opened++
			n := countKeys(t, x)
			must(t, x.Close())
			if n < 2*batch || n%batch != 0 {
				t.Fatalf("%s, %s: the index opens with %d of %d keys", name, damage, n, 4*batch)
			}
		}
		if opened == 0 {
			t.Errorf("%s refuses a manifest whose last record is incomplete, as a crash leaves it", name)
		}
	}
}
