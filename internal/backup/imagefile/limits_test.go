package imagefile

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// zstdFrame stores content uncompressed, in a frame that declares a window of 2^windowLog bytes.
func zstdFrame(windowLog byte, content []byte) []byte {
	block := le.AppendUint32(nil, uint32(len(content))<<3|1)[:3]
	return slices.Concat([]byte("\x28\xb5\x2f\xfd\x00"), []byte{(windowLog - 10) << 3}, block, content)
}

// TestWindows: the layers share one budget, and a layer keeps to what its start declares.
func TestWindows(t *testing.T) {
	w := &workshop{t, t.TempDir(), bytes.Repeat([]byte{1}, 4096)}
	skippable := []byte("\x50\x2a\x4d\x18\x01\x00\x00\x00x")
	w.gives(Options{From: w.write("long.zst.zst", zstdFrame(20, slices.Concat(skippable, zstdFrame(28, w.disk))))})
	refuses(t, Options{From: w.write("huge.zst", zstdFrame(32, w.disk))}, "of memory")
	refuses(t, Options{From: w.write("nested.zst.zst", zstdFrame(29, zstdFrame(31, w.disk)))}, "of memory")
	refuses(t, Options{From: w.write("growing.zst", slices.Concat(zstdFrame(20, w.disk), zstdFrame(31, w.disk)))}, "more memory than its start")
}

func TestXzWindow(t *testing.T) {
	w := newWorkshop(t)
	for options, want := range map[string]uint64{"-0": 256 << 10, "-0 -T2": 256 << 10, "--x86 --lzma2=preset=0,dict=192MiB": 192 << 20} {
		w.sh("head -c 1000 disk.raw | xz " + options + " >d.xz")
		head := w.bytes("d.xz")
		if got := xzWindow(head); got != want {
			t.Errorf("xz %s: %d, want %d", options, got, want)
		}
		for n := range head {
			if got := xzWindow(head[:n]); got > want {
				t.Errorf("xz %s, first %d bytes: %d", options, n, got)
			}
		}
	}
}

// TestLayers: content codings count like other layers.
func TestLayers(t *testing.T) {
	w := &workshop{t, t.TempDir(), bytes.Repeat([]byte{1}, 4096)}
	content := w.disk
	for range layersMax {
		content = zstdFrame(17, content)
	}
	w.gives(Options{From: w.write("most"+strings.Repeat(".zst", layersMax), content)})
	content = zstdFrame(17, content)
	refuses(t, Options{From: w.write("more"+strings.Repeat(".zst", layersMax+1), content)}, "layers")
	server := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, _ *http.Request) {
		to.Header().Set("Content-Encoding", strings.Repeat("bzip2,", 100_000))
		_, _ = to.Write(content)
	}))
	defer server.Close()
	refuses(t, Options{From: server.URL}, "layers")
}

// TestExpansion: compression within compression is refused long before its 128 GiB are unpacked.
func TestExpansion(t *testing.T) {
	testenv.Slow(t)
	w := newWorkshop(t)
	const zeroes = "\x02\x00\x10\x00" // a block that repeats a byte 128 Ki times
	w.write("inner", []byte("\x28\xb5\x2f\xfd\x00\x58"+strings.Repeat(zeroes, 1<<20)+"\x01\x00\x00"))
	w.sh("zstd <inner >outer.zst.zst")
	im, err := Open(t.Context(), Options{From: w.path("outer.zst.zst"), VolumeSize: 1 << 40, Note: t.Logf})
	must(t, err)
	defer im.Close()
	_, err = io.CopyN(io.Discard, im.stream, 2*expansionFree)
	if err == nil || !strings.Contains(err.Error(), "compressed several times") {
		t.Error(err)
	}
}

// TestSharedTables: entries that all lead to the same table or cluster do not multiply the work.
func TestSharedTables(t *testing.T) {
	const cluster = 2 << 20
	w := newWorkshop(t)
	w.sh("to qcow2 d.qcow2 -c -o cluster_size=2M; qemu-img create -q -f vmdk d.vmdk 1T")

	image := w.bytes("d.qcow2")
	l2At := be.Uint64(image[be.Uint64(image[40:]):]) & qcowOffset
	last := image[l2At+8:][:8]
	at, length := compressedRange(be.Uint64(last), 21)
	copy(image[l2At:], bytes.Repeat(last, cluster/8))
	image = bytes.TrimRight(image[:min(at+length, uint64(len(image)))], "\x00")
	refuses(t, Options{From: w.write("tails.qcow2", append(image, 0))}, "clusters overlap")

	image = append(image[:80:80], make([]byte, 3*cluster-80)...)
	be.PutUint32(image[36:], cluster/8)
	be.PutUint64(image[40:], cluster)
	copy(image[cluster:], bytes.Repeat(be.AppendUint64(nil, 2*cluster), cluster/8))
	refuses(t, Options{From: w.write("tables.qcow2", image)}, "tables overlap")

	header := w.bytes("d.vmdk")[:64<<10]
	clear(header[100*sector:])
	le.PutUint32(header[44:], 1)
	le.PutUint64(header[56:], uint64(len(header))/sector)
	refuses(t, Options{From: w.write("grains.vmdk", append(header, bytes.Repeat([]byte{100, 0, 0, 0}, 1<<16)...))}, "tables overlap")
}

// TestLargeDisks: images that consist of little but tables are accepted, unless the volume is too small.
func TestLargeDisks(t *testing.T) {
	w := newWorkshop(t)
	for name, options := range map[string]string{"d.qcow2": "-f qcow2 -o preallocation=metadata", "d.vmdk": "-f vmdk", "d.vdi": "-f vdi", "d.vhd": "-f vpc -o force_size=on"} {
		w.sh("qemu-img create -q " + options + " " + name + " 16G")
		refuses(t, Options{From: w.path(name), VolumeSize: 1 << 30}, "exceeds --size")
		im, err := Open(t.Context(), Options{From: w.path(name), VolumeSize: 16 << 30, Note: func(string, ...any) {}})
		must(t, err)
		im.Close()
		if im.Size != 16<<30 {
			t.Errorf("%s has %d bytes", name, im.Size)
		}
	}
}

func TestLimitsOfQemuImg(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to qcow2 d.qcow2")
	must(t, os.Chmod(w.write("qemu-img", []byte("#!/bin/sh\necho $(ulimit -d) $(ulimit -t) >&2\nkill -XCPU $$")), 0o700))
	t.Setenv("PATH", w.dir)
	refuses(t, Options{From: w.path("d.qcow2")}, `"2097152 31"): if you trust it`)
}
