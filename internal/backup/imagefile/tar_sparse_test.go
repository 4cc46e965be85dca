package imagefile

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// sparseFormats are the options of tar for each way to store a map of holes.
var sparseFormats = []string{
	"--format=oldgnu", "--format=gnu", "--format=pax --sparse-version=0.0", "--format=pax --sparse-version=0.1", "--format=pax --sparse-version=1.0",
}

// sparseWorkshop has a file with a block of data at each offset, and returns these blocks.
func sparseWorkshop(t *testing.T, name string, size int64, offsets ...int64) (*workshop, map[int64]string) {
	t.Helper()
	testenv.Need(t, "tar", "gzip")
	w := &workshop{t: t, dir: t.TempDir()}
	f, err := os.Create(w.path(name))
	must(t, err)
	blocks := map[int64]string{}
	for i, at := range offsets {
		blocks[at] = strings.Repeat(string(rune('0'+i)), layout.BlockSize)
		_, err := f.WriteAt([]byte(blocks[at]), at)
		must(t, err)
	}
	must(t, errors.Join(f.Truncate(size), f.Close()))
	return w, blocks
}

// TestSparseTarSkipsHoles: a disk of 1 TiB takes one step for each fragment, whether it ends with data or with a hole.
func TestSparseTarSkipsHoles(t *testing.T) {
	const size = 1 << 40
	name := strings.Repeat("long", 30) + ".raw"
	offsets := []int64{0, 8 << 10, 72 << 10, 132 << 10}
	for i := range int64(50) { // more than fit into a header and a further block
		offsets = append(offsets, (i+1)*(20<<30+layout.BlockSize))
	}
	for _, offsets := range [][]int64{offsets, {size - layout.BlockSize}, nil} {
		w, want := sparseWorkshop(t, name, size, offsets...)
		for _, options := range sparseFormats {
			w.sh("truncate -s 1T skipped.iso; echo x >>skipped.iso; echo y >after; tar -Sczf d.tar.gz " + options + " skipped.iso " + name + " after")
			im, err := Open(t.Context(), Options{From: w.path("d.tar.gz"), Note: func(string, ...any) {}})
			must(t, err)
			got := map[int64]string{}
			for steps := 0; err == nil && steps <= len(offsets); steps++ {
				var pieces []Piece
				pieces, err = im.Next(64 << 10)
				for _, p := range pieces {
					got[p.Offset] = string(p.Data)
				}
			}
			im.Close()
			if !errors.Is(err, io.EOF) || im.At() != size || !maps.Equal(got, want) {
				t.Errorf("%s: blocks at %v, up to %d: %v", options, slices.Sorted(maps.Keys(got)), im.At(), err)
			}
		}
	}
}

// TestSparseTarIsSavedWithoutHoles: an image that has to be converted gets to its temporary file in the same way.
func TestSparseTarIsSavedWithoutHoles(t *testing.T) {
	w, want := sparseWorkshop(t, "disk.raw", 1<<40, 1<<39)
	w.sh("tar -Scf d.tar disk.raw")
	steps := 0
	im, err := Open(t.Context(), Options{From: w.path("d.tar"), Note: func(string, ...any) {
		steps++
		if steps > 10 {
			t.Fatal("the holes are read")
		}
	}})
	must(t, err)
	defer im.Close()
	must(t, im.spool())
	if pieces, err := im.Next(64 << 10); im.Size != 1<<40 || len(pieces) != 1 || string(pieces[0].Data) != want[pieces[0].Offset] {
		t.Errorf("%d bytes, %d pieces: %v", im.Size, len(pieces), err)
	}
}

// TestHolesThatMustBeRead: they count for a manifest's checksum, and too many are refused.
func TestHolesThatMustBeRead(t *testing.T) {
	testenv.Slow(t)
	w, _ := sparseWorkshop(t, "disk.raw", 3<<20, 1<<20)
	w.disk = w.bytes("disk.raw")
	w.sh("sha1sum --tag disk.raw >d.mf; tar -Scf small.ova d.mf disk.raw")
	w.gives(Options{From: w.path("small.ova")})

	w.sh(`gzip <d.mf >padded.raw.gz; truncate -s 1T padded.raw.gz disk.raw; tar -Scf large.ova d.mf disk.raw; tar -Scf packed.tar padded.raw.gz`)
	for _, name := range []string{"large.ova", "packed.tar"} {
		im, err := Open(t.Context(), Options{From: w.path(name), VolumeSize: 1 << 40, Note: func(string, ...any) {}})
		if err == nil {
			_, err = io.CopyN(io.Discard, im.stream, 4*expansionFree)
			im.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "tar -xSf") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestDamagedSparseTar: an archive that lacks data, or whose map does not match it, gives no disk.
func TestDamagedSparseTar(t *testing.T) {
	w, blocks := sparseWorkshop(t, "disk.raw", 3<<20, 0, 1<<20)
	for _, options := range sparseFormats {
		w.sh("tar -Scf d.tar " + options + " disk.raw")
		archive := w.bytes("d.tar")
		last := bytes.Index(archive, []byte(blocks[1<<20]))
		for _, n := range []int{last, last + layout.BlockSize - 1} {
			refuses(t, Options{From: w.write("short.tar", archive[:n])}, "truncated")
		}
		if strings.Contains(options, "pax") {
			refuses(t, Options{From: w.write("wrong.tar", bytes.Replace(archive, []byte("4096"), []byte("8192"), 1))}, "does not match")
		}
	}
}
