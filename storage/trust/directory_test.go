package trust_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

const daemonUser = 1234

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func ownerOf(t *testing.T, path string) uint32 {
	t.Helper()
	var s syscall.Stat_t
	check(t, syscall.Stat(path, &s))
	return s.Uid
}

// userLink creates a symbolic link that belongs to the user of the daemons.
func userLink(target, path string) error {
	return errors.Join(os.RemoveAll(path), os.Symlink(target, path), os.Lchown(path, daemonUser, daemonUser))
}

// saveJoin writes what "ashlar machine join" writes.
func saveJoin(t *testing.T, dir string) error {
	t.Helper()
	r, err := trust.RequestFor(&trust.Invitation{Secret: "secret"}, dir, "m")
	if err != nil {
		return err
	}
	return r.Save(dir, &metav1.JoinReply{Trust: trusttest.Closed(t).State, SealKey: make([]byte, trust.SealKeySize)})
}

// TestLinksInIdentityDir: whatever the owner of identity-dir puts there, a join as root changes no file outside of it.
func TestLinksInIdentityDir(t *testing.T) {
	testenv.Need(t, testenv.Root)
	for name, c := range map[string]struct {
		plant   func(dir, file string) error
		refused bool
	}{
		"LOCK to a file":           {func(dir, file string) error { return userLink(file, dir+"/LOCK") }, true},
		"LOCK to a new file":       {func(dir, file string) error { return userLink(file+".new", dir+"/LOCK") }, true},
		"LOCK as a hard link":      {func(dir, file string) error { return os.Link(file, dir+"/LOCK") }, false},
		"LOCK as a pipe":           {func(dir, _ string) error { return syscall.Mkfifo(dir+"/LOCK", 0o600) }, true},
		"machine.pem to a file":    {func(dir, file string) error { return userLink(file, dir+"/machine.pem") }, false},
		"request.json as a pipe":   {func(dir, _ string) error { return syscall.Mkfifo(dir+"/request.json", 0o600) }, false},
		"directory to a file":      {func(dir, file string) error { return userLink(file, dir) }, true},
		"directory to a directory": {func(dir, file string) error { return userLink(filepath.Dir(file), dir) }, true},
		"parent to a directory":    {func(dir, file string) error { return userLink(filepath.Dir(file), filepath.Dir(dir)) }, true},
		"directory to itself":      {func(dir, _ string) error { return userLink(dir, dir) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			outside, dir := t.TempDir(), t.TempDir()+"/lib/identity"
			file := outside + "/file"
			check(t, os.WriteFile(file, []byte("of root"), 0o600), os.MkdirAll(dir, 0o700),
				os.Chown(dir, daemonUser, daemonUser), os.Chown(filepath.Dir(dir), daemonUser, daemonUser), c.plant(dir, file))
			if err := saveJoin(t, dir); (err != nil) != c.refused {
				t.Errorf("refused: %v, want %v", err, c.refused)
			}
			text, err := os.ReadFile(file)
			names, _ := os.ReadDir(outside)
			if err != nil || string(text) != "of root" || ownerOf(t, file) != 0 || len(names) != 1 {
				t.Errorf("outside: content %q, owner %d, files %v, %v", text, ownerOf(t, file), names, err)
			}
		})
	}
}

// TestHonestLinks: identity-dir may be a link of root, or a link of a user to that user's own directory.
func TestHonestLinks(t *testing.T) {
	testenv.Need(t, testenv.Root)
	top := t.TempDir()
	check(t, os.Mkdir(top+"/real", 0o700), os.Chown(top+"/real", daemonUser, daemonUser), os.Symlink("real", top+"/a"), userLink(top+"/real", top+"/b"))
	for _, link := range []string{"a", "b"} {
		check(t, saveJoin(t, filepath.Join(top, link, link)))
		if got := ownerOf(t, filepath.Join(top, "real", link, "machine.pem")); got != daemonUser {
			t.Errorf("through %s: owner %d", link, got)
		}
	}
}

// TestReadAndMarkThroughLinks: root neither reads nor truncates its own file through a link of the daemons' user.
func TestReadAndMarkThroughLinks(t *testing.T) {
	testenv.Need(t, testenv.Root)
	file := t.TempDir() + "/file"
	dir := t.TempDir()
	check(t, os.WriteFile(file, []byte("of root"), 0o600), userLink(file, trust.SealKeyFile(dir)), userLink(file, dir+"/mark"))
	if text, err := trust.ReadFile(trust.SealKeyFile(dir)); err == nil {
		t.Errorf("read %q", text)
	}
	check(t, trust.Mark(dir+"/mark"))
	if text, _ := os.ReadFile(file); string(text) != "of root" {
		t.Errorf("the file has %q", text)
	}
}
