package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

func newDirectory(t *testing.T) (bucket.Bucket, string) {
	root := filepath.Join(t.TempDir(), "root")
	b := open(t, bucket.Config{URL: root})
	must(t, b.Create(t.Context(), "first", nil))
	return b, root
}

func wantFiles(t *testing.T, root string, want ...string) {
	t.Helper()
	var got []string
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, _ fs.DirEntry, err error) error {
		got = append(got, name)
		return err
	}))
	if !slices.Equal(got[1:], want) {
		t.Fatalf("got the files %q, want %q", got[1:], want)
	}
}

func TestDirectoryNotMounted(t *testing.T) {
	ctx, mountPoint := t.Context(), t.TempDir()
	for _, root := range []string{mountPoint, mountPoint + "/repository"} {
		b := open(t, bucket.Config{URL: root})
		_, err := b.Get(ctx, nil, "x", 0, 1)
		for _, err := range []error{err, b.Put(ctx, "x", nil), b.Put(ctx, "a/x", nil), b.Create(ctx, "a/x", nil), b.Delete(ctx, "x"), b.List(ctx, "a/", true, nil)} {
			wantError(t, err, bucket.ErrNoBucket, "mounted")
		}
	}
	wantError(t, open(t, bucket.Config{URL: mountPoint + "/a/b"}).Create(ctx, "x", nil), bucket.ErrNoBucket, "mount or create")
	wantFiles(t, mountPoint)
}

func TestDirectoryIsPrivate(t *testing.T) {
	b, root := newDirectory(t)
	must(t, b.Put(t.Context(), "a/x", nil))
	for _, name := range []string{"", "first", "a", "a/x"} {
		if info, err := os.Stat(filepath.Join(root, name)); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%q: %v, %v", name, info, err)
		}
	}
	outside := t.TempDir()
	must(t, os.Symlink(outside, root+"/link"))
	wantError(t, b.Put(t.Context(), "link/x", nil), nil, "escapes")
	wantFiles(t, outside)
}

func TestDirectoryLeftovers(t *testing.T) {
	b, root := newDirectory(t)
	must(t, os.MkdirAll(root+"/a/b", 0o700))
	for _, name := range []string{".tmp/OLD-a%2Fb", ".tmp/RECENT"} {
		must(t, os.WriteFile(filepath.Join(root, name), []byte("part"), 0o600))
	}
	must(t, os.Chtimes(root+"/.tmp/OLD-a%2Fb", time.Time{}, time.Now().Add(-2*time.Hour)))
	wantList(t, b, "", false, "first")
	wantList(t, b, "", true, "first")
	must(t, open(t, bucket.Config{URL: root}).Put(t.Context(), "x", nil))
	wantFiles(t, root, ".tmp", ".tmp/RECENT", "first", "x")
}

func TestDirectoryPutRacesDelete(t *testing.T) {
	b, root := newDirectory(t)
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			name := fmt.Sprint("a/b/c/", i)
			for round := range 30 {
				store := []func(context.Context, string, []byte) error{b.Put, b.Create}[round%2]
				stored := store(t.Context(), name, nil)
				_, read := b.Get(t.Context(), nil, name, 0, 1)
				listed := b.List(t.Context(), "", round%2 == 0, func(bucket.Object) error { return nil })
				if err := errors.Join(stored, read, listed, b.Delete(t.Context(), name)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	wantFiles(t, root, ".tmp", "first")
}

// Opening a FIFO blocks like a hung mount.
func TestDirectoryHangs(t *testing.T) {
	b, root := newDirectory(t)
	must(t, unix.Mkfifo(root+"/hung", 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := b.Get(ctx, nil, "hung", 0, 1)
	wantError(t, err, context.DeadlineExceeded, "hung")
	wantObject(t, b, "first", nil)
	f, err := os.OpenFile(root+"/hung", os.O_RDWR, 0)
	must(t, err)
	must(t, f.Close())
}
