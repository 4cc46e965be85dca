package disk

import (
	"slices"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
)

// A marker is created only when its manifest is durable, and removed only when its successor is.
func TestMarkerOrder(t *testing.T) {
	mem := pebblevfs.NewCrashableMem()
	fs := manifestFS{mem, &fullness{}}
	create := func(name string) {
		f, err := fs.Create(name, pebblevfs.WriteCategoryUnspecified)
		must(t, err)
		must(t, f.Close())
	}
	wantDurable := func(name string) {
		t.Helper()
		names, err := mem.CrashClone(pebblevfs.CrashCloneCfg{}).List("/")
		must(t, err)
		if !slices.Contains(names, name) {
			t.Errorf("a crash leaves %v, without %s", names, name)
		}
	}

	create("/marker.1")
	create("/MANIFEST-2")
	create("/marker.2")
	wantDurable("MANIFEST-2")
	must(t, fs.Remove("/marker.1"))
	wantDurable("marker.2")
}
