package vfs_test

import (
	"errors"
	"path"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestListHoles: preallocated ranges are no holes, and a file may have more extents than one system call returns.
func TestListHoles(t *testing.T) {
	const block, holes = 4096, 1100
	for name, x := range map[string]struct {
		fs  vfs.FS
		dir string
	}{"os": {vfs.OS(), t.TempDir()}, "mem": {vfstest.NewMem(), "/"}} {
		t.Run(name, func(t *testing.T) {
			f, err := x.fs.Create(path.Join(x.dir, "file"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = f.Close() })
			err = f.Preallocate(0, 3*holes*block, false)

			var want, got [][2]int64
			for i := range int64(holes) {
				want = append(want, [2]int64{(3*i + 1) * block, 2 * block})
				err = errors.Join(err, f.PunchHole(want[i][0], want[i][1]))
			}
			err = errors.Join(err, vfs.ListHoles(f, func(off, length int64) { got = append(got, [2]int64{off, length}) }))

			space, _ := x.fs.Space(x.dir)
			if name == "os" && (errors.Is(err, errors.ErrUnsupported) || space.BlockSize != block) {
				t.Skip("the temporary directory is not on XFS or ext4")
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%v; %d holes, beginning with %v", err, len(got), got[:min(len(got), 3)])
			}
		})
	}
}
