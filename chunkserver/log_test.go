package chunkserver

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestDamagedLog: a chunkserver starts with a bad sector in a header of its raft log. With more damage than the log can make up for it says where that
// is, and what to do.
func TestDamagedLog(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 3)
		segments := func() string {
			b.halt(1)
			names, err := filepath.Glob(b.nodes[1].dir + "/log/*.log")
			if err != nil || len(names) != 1 {
				t.Fatal(names, err)
			}
			return names[0]
		}
		hurt := func(name string, off, n int) {
			f, err := os.OpenFile(name, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close() //nolint:errcheck // a test
			if _, err := f.WriteAt([]byte(strings.Repeat("bad ", n/4)), int64(off)); err != nil {
				t.Fatal(err)
			}
		}
		hurt(segments(), 0, 512)
		b.start(1)
		name := segments()
		hurt(name, 0, 1<<20)
		err := b.tryStart(1)
		if err == nil {
			t.Fatal("it started")
		}
		for _, want := range []string{filepath.Dir(name), filepath.Base(name) + " offset 0", "with an empty directory"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q does not tell %q", err, want)
			}
		}
	})
}
