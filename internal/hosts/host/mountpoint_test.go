package host

import (
	"errors"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func (*fake) openCovered(dir string) (*os.File, error) { return os.Open(dir) }

func (f *fake) immutable(dir *os.File) (bool, error) {
	if f.immutableDirs == nil {
		return false, errors.ErrUnsupported
	}
	return f.immutableDirs[dir.Name()], nil
}

func (f *fake) setImmutable(dir *os.File, on bool) error {
	if f.immutableDirs == nil {
		return errors.ErrUnsupported
	}
	f.immutableDirs[dir.Name()] = on
	return nil
}

func (f *fake) persistentSpec() Spec {
	s := f.mountedSpec("")
	s.Persistent = true
	return s
}

func (f *fake) expectImmutable(want bool) {
	f.t.Helper()
	if got := f.immutableDirs[f.root+"/mnt"]; got != want {
		f.t.Errorf("the mount point is immutable: %v", got)
	}
}

func TestPersistentMountPoint(t *testing.T) {
	for name, test := range map[string]func(*fake){
		"from the attach to the detach": func(f *fake) {
			f.attach(f.mountedSpec(""))
			f.expectImmutable(false)
			f.attach(f.persistentSpec())
			f.attach(f.persistentSpec())
			f.expectImmutable(true)
			f.must(f.detach(false))
			f.expectImmutable(false)
		},
		"the cluster is down at boot, and the directory is new": func(f *fake) {
			f.attach(f.persistentSpec())
			f.reboot()
			f.remove("mnt")
			clear(f.immutableDirs)
			for _, p := range f.portals {
				f.setDown(p, true)
			}
			if f.reconcile() == nil {
				f.t.Error("it is attached without a gateway")
			}
			f.expectImmutable(true)
		},
		"attached by an earlier release": func(f *fake) {
			f.attach(f.persistentSpec())
			v, err := f.m.open(f.t.Context(), testNAA, true)
			f.must(err)
			f.must(errors.Join(v.unprotect(), v.save()))
			v.close()
			f.write("mnt/stray", "")
			f.must(f.reconcile())
			f.expectImmutable(true)
			f.attach(f.persistentSpec())
		},
		"the first attach fails": func(f *fake) {
			s := f.persistentSpec()
			s.Mount.Format = false
			f.expectError(f.attachError(s), ErrBlank)
			f.expectImmutable(false)
		},
		"it was immutable before": func(f *fake) {
			f.immutableDirs[f.root+"/mnt"] = true
			f.attach(f.persistentSpec())
			f.must(f.detach(false))
			f.expectImmutable(true)
		},
		"it has files": func(f *fake) {
			f.write("mnt/data", "")
			f.expectError(f.attachError(f.persistentSpec()), ErrConflict)
			f.expectClean()
		},
		"its file system has no attributes": func(f *fake) {
			f.immutableDirs = nil
			f.attach(f.persistentSpec())
			f.must(f.detach(false))
		},
	} {
		t.Run(name, func(t *testing.T) { simulate(t, func(_ *testing.T, f *fake) { test(f) }) })
	}
}

// TestImmutableBelowMount protects a real directory while a file system is mounted on it.
func TestImmutableBelowMount(t *testing.T) {
	testenv.Need(t, testenv.Root)
	must := func(err error) {
		t.Helper()
		if errors.Is(err, errors.ErrUnsupported) {
			t.Skip("tmpfs has attributes since Linux 6.0:", err)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	top := t.TempDir()
	dir := top + "/mnt"
	runtime.LockOSThread() // for good: the mounts end with the thread
	must(unix.Unshare(unix.CLONE_NEWNS))
	must(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	must(unix.Mount("system", top, "tmpfs", 0, ""))
	defer unix.Unmount(top, unix.MNT_DETACH)
	must(os.Mkdir(dir, 0o755))
	mount := func() { must(unix.Mount("volume", dir, "tmpfs", 0, "")) }
	write := func() error { return os.WriteFile(dir+"/file", nil, 0o600) }
	set := func(on bool) {
		sys := &linux{}
		f, err := sys.openCovered(dir)
		must(err)
		defer f.Close()
		must(sys.setImmutable(f, on))
		if got, err := sys.immutable(f); err != nil || got != on {
			t.Errorf("immutable: %v, %v", got, err)
		}
	}

	mount()
	set(true)
	must(write())
	must(unix.Unmount(dir, 0))
	if err := write(); !errors.Is(err, unix.EPERM) {
		t.Errorf("a write without the volume: %v", err)
	}
	mount()
	must(write())
	must(unix.Unmount(dir, 0))
	set(false)
	must(write())
}
