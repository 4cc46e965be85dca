package imagefile

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// read returns the bytes of an image, and how many of them came in pieces.
func read(t *testing.T, o Options) (all []byte, given int, err error) {
	t.Helper()
	o.Idle = cmp.Or(o.Idle, time.Minute)
	if o.Note == nil {
		o.Note = func(string, ...any) {}
	}
	im, err := Open(t.Context(), o)
	if err != nil {
		return nil, 0, err
	}
	defer im.Close()
	for {
		pieces, err := im.Next(64 << 10)
		if errors.Is(err, io.EOF) {
			return append(all, make([]byte, layout.BlockSize+im.At())...)[:im.At()], given, nil
		}
		if err != nil {
			return nil, 0, err
		}
		for _, p := range pieces {
			all = append(append(all, make([]byte, p.Offset-int64(len(all)))...), p.Data...)
			given += len(p.Data)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestSources: each source gives the same bytes, without the blocks of zeroes. The image is sparse, and ends within a block.
func TestSources(t *testing.T) {
	dir := t.TempDir()
	want := make([]byte, 3<<20+512)
	raw, qcow2 := filepath.Join(dir, "disk.raw"), filepath.Join(dir, "disk.qcow2")
	f, err := os.Create(raw)
	must(t, err)
	for _, at := range []int{4096, 60 << 10, 64 << 10, 2<<20 + 512, 3 << 20} {
		_, _ = rand.NewChaCha8([32]byte{byte(at >> 12)}).Read(want[at : at+512])
		_, err := f.WriteAt(want[at:at+512], int64(at))
		must(t, err)
	}
	must(t, f.Close())
	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer server.Close()
	check := func(t *testing.T, sources ...string) {
		for _, from := range sources {
			got, given, err := read(t, Options{From: from, Stdin: bytes.NewReader(want)})
			if err != nil || !bytes.Equal(got, want) || given != 5*layout.BlockSize {
				t.Errorf("%s: %d bytes, %d in pieces, %v", from, len(got), given, err)
			}
		}
	}
	check(t, raw, "-", server.URL+"/disk.raw")
	t.Run("qcow2", func(t *testing.T) {
		testenv.Need(t, "qemu-img")
		must(t, exec.CommandContext(t.Context(), "qemu-img", "convert", "-c", "-O", "qcow2", raw, qcow2).Run())
		check(t, qcow2, server.URL+"/disk.qcow2")
	})
}

func TestRefusals(t *testing.T) {
	dir := t.TempDir()
	file := func(name, content string) string {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		return filepath.Join(dir, name)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/gone" {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Length", "1000000")
		_, _ = w.Write(make([]byte, 100_000))
		if r.URL.Path == "/silent" {
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	cases := map[string]string{
		dir: "is a directory", filepath.Join(dir, "none"): "no such file", file("empty", ""): "is empty", file("d.gz", "\x1f\x8b\x08..."): "gzip data is truncated",
		file("page", "<!DOCTYPE html>"): "a web page", "ftp://127.0.0.1/disk": "http or https", server.URL + "/cut": "too early",
		strings.Replace(server.URL, "//", "//me:secret@", 1) + "/gone?key=secret": "404",
	}
	t.Run("qcow2", func(t *testing.T) {
		testenv.Need(t, "qemu-img")
		refuses(t, Options{From: file("backed.qcow2", "QFI\xfb\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x01"+strings.Repeat("\x00", 100))}, "backing file")
		refuses(t, Options{From: file("broken.qcow2", "QFI\xfb"+strings.Repeat("\x00", 100))}, "is damaged")
	})
	refuses(t, Options{From: server.URL + "/silent", Idle: 200 * time.Millisecond}, "sent nothing")
	for from, want := range cases {
		if _, _, err := read(t, Options{From: from}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", from, err, want)
		}
	}
	if got, _, err := read(t, Options{From: file("raw", "QFI\xfb"), Format: formatRaw}); err != nil || string(got) != "QFI\xfb" {
		t.Errorf("--format raw: %q, %v", got, err)
	}
	t.Setenv("PATH", dir)
	if _, _, err := read(t, Options{From: filepath.Join(dir, "raw"), Format: "qcow2"}); err == nil || !strings.Contains(err.Error(), "qemu-img is not installed") {
		t.Errorf("without qemu-img: %v", err)
	}
}

// TestDataBytes: the estimate is exact for an image with only data or only zeroes, and otherwise a little low, also if the
// data repeats at a power of two.
func TestDataBytes(t *testing.T) {
	const blocks = 1 << 13
	for _, c := range []struct{ every, least, most int }{{1, blocks, blocks}, {2, blocks * 2 / 5, blocks / 2}, {16, 1, blocks / 16}, {2 * blocks, 0, 0}} {
		data := make([]byte, blocks*layout.BlockSize)
		for i := c.every - 1; i < blocks; i += c.every {
			data[i*layout.BlockSize+100] = 1
		}
		file := filepath.Join(t.TempDir(), "disk.raw")
		must(t, os.WriteFile(file, data, 0o600))
		im, err := Open(t.Context(), Options{From: file, Note: t.Logf})
		must(t, err)
		if got := int(im.DataBytes() / layout.BlockSize); got < c.least || got > c.most {
			t.Errorf("one block of %d has data: the estimate is %d blocks", c.every, got)
		}
		im.Close()
	}
}
