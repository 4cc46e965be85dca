package imagefile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestStreamsOfOtherSystems(t *testing.T) {
	w := newWorkshop(t)
	zfs := func(order binary.AppendByteOrder) string {
		return string(order.AppendUint64(make([]byte, 8), 0x2f5bacbac))
	}
	for start, remedy := range map[string]string{
		"rbd diff v1\n": "rbd import-diff", "rbd diff v2\n": "rbd import-diff", "rbd image v2\n": "rbd import --export-format 2",
		zfs(le): "zfs receive", zfs(be): "zfs receive", "btrfs-stream\x00": "btrfs receive", "xFSdump0": "xfsrestore",
		"partclone-image": "partclone.restore", "\x00ntfsclone-image": "ntfsclone --restore-image", "EVF\x09\x0d\x0a\xff\x00": "ewfexport",
	} {
		copy(w.disk, start)
		refuses(t, Options{From: w.write("stream", w.disk)}, remedy)
		w.gives(Options{From: w.path("stream"), Format: formatRaw})
	}
	w.sh("gzip -1 stream")
	refuses(t, Options{From: w.path("stream.gz")}, "extract it from there")
}

func TestUnknownContent(t *testing.T) {
	testenv.Need(t, "mkfs.ext4", "mkswap")
	w := newWorkshop(t)
	const warning = "neither a partition table nor a known file system"
	w.says(Options{From: w.path("disk.raw")}, warning)
	quiet := func(o Options) {
		t.Helper()
		if said := w.notes(o); strings.Contains(said, warning) {
			t.Error(said)
		}
	}
	quiet(Options{From: w.path("disk.raw"), Format: formatRaw})
	for _, tool := range []string{"mkfs.ext4 -q", "mkswap"} {
		must(t, os.Truncate(w.write("fs", nil), 2<<20))
		w.sh(tool + " fs")
		w.disk = w.bytes("fs")
		quiet(Options{From: w.path("fs")})
	}
	for _, s := range signatures {
		if s.at+len(s.magic) > headBytes {
			t.Errorf("the signature %q is beyond the bytes that are read", s.magic)
		}
	}
}

// TestTruncatedContent reads the first 68 KiB of disks that mkfs and the like have filled. Each is named KIND-SIZE.
func TestTruncatedContent(t *testing.T) {
	w := &workshop{t: t, dir: t.TempDir()}
	archive, err := os.ReadFile("testdata/superblocks.tar.gz")
	must(t, err)
	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	must(t, err)
	kinds := 0
	for r := tar.NewReader(unzipped); ; kinds++ {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		head, err := io.ReadAll(r)
		must(t, err)
		size, err := strconv.ParseInt(h.Name[strings.Index(h.Name, "-")+1:], 10, 64)
		must(t, err)
		if what, end := contentEnd(head); end > size || end < size-sector { // NTFS does not count its last sector
			t.Errorf("%s: %q ends at %d", h.Name, what, end)
		}
		w.disk = head
		for _, format := range []string{"", formatRaw} {
			refuses(t, Options{From: w.write(h.Name, head), Format: format}, "is truncated")
			refuses(t, Options{From: "-", Stdin: bytes.NewReader(head), Format: format, VolumeSize: 1 << 30}, "is truncated")
		}
		w.gives(Options{From: w.path(h.Name), Force: true})
		must(t, os.Truncate(w.path(h.Name), size))
		im, err := Open(t.Context(), Options{From: w.path(h.Name), Note: t.Errorf, ProgressEvery: time.Hour})
		must(t, err)
		im.Close()
	}
	if kinds != 18 {
		t.Errorf("%d kinds", kinds)
	}
}

// TestRandomContent: encrypted data may have the short signature of ext4 by chance.
func TestRandomContent(t *testing.T) {
	head := make([]byte, headBytes)
	rng := rand.NewChaCha8([32]byte{})
	for range 1000 {
		_, _ = rng.Read(head[:2048])
		copy(head[1080:], "\x53\xef")
		if what, end := contentEnd(head); end != 0 {
			t.Fatalf("%s ends at %d", what, end)
		}
	}
}

func TestPipeEndsWithinSector(t *testing.T) {
	w := &workshop{t, t.TempDir(), bytes.Repeat([]byte{1}, 5000)}
	piped := func() Options { return Options{From: "-", Stdin: bytes.NewReader(w.disk), VolumeSize: 1 << 20} }
	refuses(t, piped(), "within a sector")
	forced, summed, sum := piped(), piped(), sha256.Sum256(w.disk)
	forced.Force = true
	summed.SHA256 = sum[:]
	w.gives(forced)
	w.gives(summed)
	w.disk = w.disk[:9*sector]
	w.gives(piped())
}
