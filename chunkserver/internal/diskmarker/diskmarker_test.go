package diskmarker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// mounts maps mount points below a test's directory to devices. Everything else is on device 1.
type mounts map[string]uint64

func markerOn(t *testing.T, root, dir string, m mounts) *Marker {
	t.Helper()
	marker, err := For(filepath.Join(root, dir), filepath.Join(root, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	marker.device = func(path string) (uint64, error) {
		path, err := filepath.EvalSymlinks(path)
		if err != nil {
			return 0, err
		}
		for ; strings.HasPrefix(path, root+"/"); path = filepath.Dir(path) {
			if dev := m[path[len(root)+1:]]; dev != 0 {
				return dev, nil
			}
		}
		return 1, nil
	}
	return marker
}

func TestUnmounted(t *testing.T) {
	known := [16]byte{1}
	other := [16]byte{2}
	none := [16]byte{}
	disk := mounts{"srv/disk": 2}
	for _, c := range []struct {
		name, dir   string
		before, now mounts
		uuid        [16]byte
		gone, want  string
	}{
		{name: "mounted", dir: "srv/disk", before: disk, now: disk, uuid: known},
		{name: "not mounted", dir: "srv/disk", before: disk, uuid: none, want: "srv/disk"},
		{name: "emptied", dir: "srv/disk", before: disk, now: disk, uuid: none},
		{name: "new disk", dir: "srv/disk", before: disk, now: mounts{"srv/disk": 3}, uuid: none},
		{name: "moved to the system disk", dir: "srv/disk", before: disk, uuid: known},
		{name: "stray directory below the mount", dir: "srv/disk", before: disk, uuid: other, want: "srv/disk"},
		{name: "subdirectory", dir: "srv/disk/data", before: disk, gone: "srv/disk/data", want: "srv/disk"},
		{name: "no mount point", dir: "srv/disk/data", before: disk, gone: "srv", want: "srv/disk"},
		{name: "subdirectory of a new disk", dir: "srv/disk/data", before: disk, now: mounts{"srv/disk": 3}, gone: "srv/disk/data"},
		{name: "nested mounts", dir: "srv/disk", before: mounts{"srv": 3, "srv/disk": 2}, now: mounts{"srv": 3}, want: "srv/disk"},
		{name: "symbolic link", dir: "link", before: disk, gone: "srv/disk/data", want: "srv/disk"},
		{name: "container", dir: "srv/disk", before: mounts{"identity": 5, "srv/disk": 2}, now: mounts{"identity": 5, "srv/disk": 5}, want: "srv/disk"},
		{name: "never had a disk", dir: "srv/disk", before: mounts{"identity": 5}, now: mounts{"identity": 5}},
		{name: "one volume for both", dir: "srv/disk", before: mounts{"identity": 5, "srv": 5}, now: mounts{"identity": 5, "srv": 5}},
	} {
		t.Run(c.name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			root, err := filepath.EvalSymlinks(t.TempDir())
			must(err)
			must(os.MkdirAll(root+"/srv/disk/data", 0o700))
			must(os.Mkdir(root+"/identity", 0o700))
			must(os.Symlink("srv/disk/data", root+"/link"))
			must(markerOn(t, root, c.dir, c.before).Store(known))
			if c.gone != "" {
				must(os.RemoveAll(filepath.Join(root, c.gone)))
			}
			m := markerOn(t, root, c.dir, c.now)
			got, err := m.Unmounted(c.uuid)
			must(err)
			got = strings.TrimPrefix(got, root+"/")
			if got != c.want {
				t.Fatalf("not mounted: %q, want %q", got, c.want)
			}
			must(m.Remove())
			if got, err := m.Unmounted(c.uuid); got != "" || err != nil {
				t.Errorf("after the removal of the marker: %q, %v", got, err)
			}
		})
	}
}
