package bucket_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o700))
	must(t, os.WriteFile(name, []byte(text), 0o600))
}

// TestDirectoryListedButNotMounted: nothing is written below the mount point, but what is there can be read.
func TestDirectoryListedButNotMounted(t *testing.T) {
	const rootMount = "1 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
	for name, c := range map[string]struct{ file, text, dir string }{
		"fstab":            {"etc/fstab", "/dev/sda1 / ext4 defaults 0 1\nnas:/x TOP/nas/ nfs nofail 0 0\n", "nas"},
		"linked directory": {"etc/fstab", "nas:/x TOP/nas nfs\n", "link"},
		"linked entry":     {"etc/fstab", "nas:/x TOP/link nfs\n", "link"},
		"unit":             {"etc/systemd/system/nas.mount", "[Mount]\nWhat=nas:/x\nWhere = TOP/nas\n", "nas"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			system := t.TempDir()
			top, err := filepath.EvalSymlinks(t.TempDir())
			must(t, err)
			writeFile(t, top+"/nas/old/x", "data")
			must(t, os.Symlink("nas", top+"/link"))
			writeFile(t, system+"/"+c.file, strings.ReplaceAll(c.text, "TOP", top))
			writeFile(t, system+"/proc/self/mountinfo", rootMount)
			at := func(dir string) bucket.Bucket {
				b := open(t, bucket.Config{URL: filepath.Join(top, dir)})
				bucket.SetSystem(b, system)
				return b
			}
			fresh := at(c.dir + "/new")
			old := at(c.dir + "/old")
			wantError(t, fresh.Create(ctx, "x", nil), bucket.ErrNoBucket, "but it is not mounted")
			wantError(t, old.Put(ctx, "y", nil), bucket.ErrNoBucket, c.file)
			wantObject(t, old, "x", []byte("data"))
			wantFiles(t, top+"/nas", "old", "old/x")
			must(t, at("nas2").Create(ctx, "x", nil))

			writeFile(t, system+"/proc/self/mountinfo", rootMount+"2 1 0:50 / "+top+"/nas rw - nfs nas:/x rw\n")
			must(t, fresh.Create(ctx, "x", nil))
		})
	}
}

// TestDirectoryUnmountedInUse: the directory below the mount point is not empty, and still does not replace the share.
// A link to another file system has the same effect as a mount, and needs no privileges.
func TestDirectoryUnmountedInUse(t *testing.T) {
	ctx := t.Context()
	top := t.TempDir()
	var share, below unix.Stat_t
	must(t, unix.Stat("/proc", &share))
	must(t, unix.Stat(top, &below))
	if share.Dev == below.Dev {
		t.Fatal("/proc is not a file system of its own")
	}
	must(t, os.Symlink("/proc/sys/kernel/random", top+"/nas"))
	b := open(t, bucket.Config{URL: top + "/nas"})
	wantList(t, b, "missing/", false)

	must(t, os.Remove(top+"/nas"))
	writeFile(t, top+"/nas/NOT-MOUNTED", "")
	_, err := b.Get(ctx, nil, "x", 0, 1)
	for _, err := range []error{err, b.Put(ctx, "a/x", nil), b.Create(ctx, "x", nil), b.Delete(ctx, "NOT-MOUNTED"), b.List(ctx, "a/", true, nil)} {
		wantError(t, err, bucket.ErrNoBucket, "unmounted")
	}
	wantFiles(t, top+"/nas", "NOT-MOUNTED")
}

func TestDirectoryWithoutHardLinks(t *testing.T) {
	for _, refusals := range [][]error{{unix.EPERM}, {unix.EIO}, {unix.EIO, unix.EINVAL}, {unix.ENOSYS, unix.EOPNOTSUPP}} {
		b, root := newDirectory(t)
		bucket.RefuseMoves(b, refusals...)
		must(t, b.Create(t.Context(), "a/x", []byte("first")))
		wantError(t, b.Create(t.Context(), "a/x", []byte("second")), bucket.ErrExists, "")
		wantObject(t, b, "a/x", []byte("first"))
		wantFiles(t, root, ".tmp", "a", "a/x", "first")
	}
	b, root := newDirectory(t)
	bucket.RefuseMoves(b, unix.EIO, unix.EIO, unix.EIO)
	wantError(t, b.Create(t.Context(), "a/x", nil), unix.EIO, "")
	wantFiles(t, root, ".tmp", "first")
}
