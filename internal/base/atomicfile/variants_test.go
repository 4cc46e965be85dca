package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func expectFile(t *testing.T, path, content string, mode fs.FileMode) *syscall.Stat_t {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	if err != nil || string(got) != content || info.Mode() != mode {
		t.Errorf("%s has %q and mode %v (%v), want %q and %v", path, got, info.Mode(), err, content, mode)
	}
	return info.Sys().(*syscall.Stat_t)
}

func TestWriteViaReusesLeftover(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	temporary := filepath.Join(t.TempDir(), "new")
	if err := os.WriteFile(temporary, []byte("left by a crash"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := WriteVia(temporary, path, []byte("new"), 0o644); err != nil {
		t.Fatal(err)
	}
	expectFile(t, path, "new", 0o644)
	if _, err := os.Stat(temporary); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the temporary file remains: %v", err)
	}
}

func TestRewriteKeepsOwnerAndMode(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fstab")
	if err := Rewrite(path, []byte("old"), 0o640); err != nil {
		t.Fatal(err)
	}
	if os.Getuid() == 0 {
		if err := os.Chown(path, 12, 34); err != nil {
			t.Fatal(err)
		}
	}
	before := expectFile(t, path, "old", 0o640)
	if err := Rewrite(path, []byte("new"), 0o644); err != nil {
		t.Fatal(err)
	}
	after := expectFile(t, path, "new", 0o640)
	if after.Uid != before.Uid || after.Gid != before.Gid {
		t.Errorf("the owner is %d:%d, want %d:%d", after.Uid, after.Gid, before.Uid, before.Gid)
	}
}

func TestCreateKeepsExistingFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	if err := Create(path, []byte("first")); err != nil {
		t.Fatal(err)
	}
	if err := Create(path, []byte("second")); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the second Create returned %v", err)
	}
	expectFile(t, path, "first", 0o600)
}
