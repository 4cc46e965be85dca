package imagefile

import (
	"encoding/binary"
	"os"
	"strings"
	"testing"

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
