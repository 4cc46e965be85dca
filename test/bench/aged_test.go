package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
)

func TestChurn(t *testing.T) {
	c := newChurn(64 * mib)
	var all, trimmed int64
	lengths := map[int64]bool{}
	for c.bytes < 1000*mib {
		ch := c.next()
		if ch.at%ch.length != 0 || ch.at+ch.length > c.size || ch.trim != (ch.length == mib) {
			t.Fatalf("%+v", ch)
		}
		lengths[ch.length] = true
		all += ch.length
		if ch.trim {
			trimmed += ch.length
		}
	}
	if all != c.bytes || trimmed < 98*mib || trimmed > 100*mib || len(lengths) != 6 {
		t.Errorf("%d of %d bytes counted, %d trimmed, lengths %v", c.bytes, all, trimmed, lengths)
	}
}

func TestParseAged(t *testing.T) {
	opt, err := parse(strings.Fields("-aged -other old -targets ashlar,ashlar-aged -workloads sw1m-q8,rr4k-q1"))
	if err != nil || opt.size != 1424*mib || opt.workloads[0].write || opt.program("other-aged") != "old" {
		t.Fatalf("%+v, %v", opt, err)
	}
	want := [][2]string{{"ashlar", "other"}, {"ashlar-aged", "ashlar"}, {"ashlar-aged", "other-aged"}, {"other-aged", "other"}}
	if got := comparisons(opt); !slices.Equal(got, want) {
		t.Errorf("comparisons %v", got)
	}
	for _, args := range []string{"-targets tgt-sync", "-targets other-aged", "-mib 4096", "-url iscsi://127.0.0.1/x/0 -snapshots-per-day 1"} {
		if _, err := parse(strings.Fields("-aged " + args)); err == nil {
			t.Errorf("%s: no error", args)
		}
	}
}

// TestSmallDisks: a copy has the content of the saved disks, does not change them, and leaves no loop device behind.
func TestSmallDisks(t *testing.T) {
	lab := disklab.New(t)
	if lab == nil {
		return
	}
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	const size = 40 * mib
	saved := filepath.Join(lab.Dir, "saved")
	lab.Must(formatDisks(t.Context(), saved, size))
	if _, err := mountCopy(t.Context(), saved, filepath.Join(lab.Dir, "large"), 2*size); err == nil {
		t.Error("disks of another size were mounted")
	}
	for _, name := range []string{"first", "second"} {
		dir := filepath.Join(lab.Dir, name)
		unmount, err := mountCopy(t.Context(), saved, dir, size)
		lab.Must(err)
		disk := mountPoint(dir, 2)
		lab.Must(os.Mkdir(filepath.Join(disk, "store"), 0o750))
		lab.Must(os.Mkdir(filepath.Join(disk, "log", "segment"), 0o750))
		lab.Must(unmount())
		lab.Must(os.Remove(filepath.Join(dir, "raftlog-3", "segment")))
		if _, err := os.Stat(filepath.Join(disk, "store")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the disk is still mounted: %v", err)
		}
		lab.Says(lab.Sh("losetup --noheadings --output AUTOCLEAR --associated %s | grep -c 0 || true", imageFile(dir, 2)), "0")
	}
}
