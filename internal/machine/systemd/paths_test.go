package systemd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestWritableDir: whoever can replace a directory with a link gets no line and no foreign directory into a unit.
func TestWritableDir(t *testing.T) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	link := top + "/disk"
	linkTo := func(name string) {
		t.Helper()
		if err := errors.Join(os.RemoveAll(link), os.Mkdir(top+"/"+name, 0o700), os.Symlink(name, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"x\nNice=7\n#", "x\rNice=7", "x\xff"} {
		linkTo(name)
		for _, dir := range []string{link, top + "/" + name, top + "/missing/" + name} {
			if _, line, err := WritableDir(dir); err == nil || strings.ContainsAny(err.Error(), "\r\n") {
				t.Errorf("%q: %q, %v", dir, line, err)
			}
		}
	}
	linkTo("ordinary")
	if _, line, err := WritableDir(link); line != `ReadWritePaths="-`+top+`/ordinary"` {
		t.Errorf("%q, %v", line, err)
	}
	if os.Geteuid() != 0 {
		return
	}
	if err := os.Lchown(link, 65534, 65534); err != nil {
		t.Fatal(err)
	}
	if _, line, err := WritableDir(link); err == nil {
		t.Errorf("a user's link to a directory of root: %q", line)
	}
	if err := os.Remove(top + "/ordinary"); err != nil {
		t.Fatal(err)
	}
	if dir, _, err := WritableDir(link); dir != link {
		t.Errorf("a link to a failed disk: %q, %v", dir, err)
	}
}
