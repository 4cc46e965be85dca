package chunkserver

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestPlace: a file system that can not hold a store is refused before the chunkserver has a name in the cluster.
func TestPlace(t *testing.T) {
	without := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpPreallocate {
			return vfstest.Fault{Err: syscall.EOPNOTSUPP}
		}
		return vfstest.Fault{}
	})
	small, large := Default(), Default()
	small.Reserve = 1 << 60
	for _, c := range []struct {
		name string
		fs   vfs.FS
		cfg  Config
		want string
	}{
		{"good", vfstest.NewMem(), large, ""},
		{"without fallocate", without, large, "use ext4 or XFS"},
		{"small", vfstest.NewMem(), small, "nothing would be left for data"},
	} {
		s := &Server{cfg: c.cfg, opts: Options{FS: c.fs}}
		s.cfg.Dir = "d"
		if err := c.fs.MkdirAll(s.cfg.Dir); err != nil {
			t.Fatal(err)
		}
		err := s.checkDir()
		if (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
		if names, err := c.fs.List(s.cfg.Dir); err != nil || len(names) > 0 {
			t.Errorf("%s: %v is left, %v", c.name, names, err)
		}
	}
}
