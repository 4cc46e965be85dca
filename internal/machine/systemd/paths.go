package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// The user of the service owns its directories, and sometimes their parents. That user can replace them with links, and so
// choose the text of a resolved path.

// linksMax bounds the nesting of symbolic links.
const linksMax = 16

// ResolveSafely returns an absolute path without symbolic links. A link that is under the control of a user other than
// root must lead to a file of that user. The end of the path need not exist.
func ResolveSafely(path string) (string, error) { return resolve(path, 0) }

func resolve(path string, depth int) (string, error) {
	at := "/"
	for name := range strings.SplitSeq(path, "/") {
		parent := at
		at = filepath.Join(parent, name)
		link, err := os.Lstat(at)
		if err != nil || link.Mode().Type() != fs.ModeSymlink {
			continue // whoever opens the result gets the error
		}
		dir, err1 := os.Lstat(parent)
		target, err2 := os.Readlink(at)
		if err := errors.Join(err1, err2); err != nil {
			return "", err
		}
		if depth >= linksMax {
			return "", &fs.PathError{Op: "open", Path: at, Err: unix.ELOOP}
		}
		if !filepath.IsAbs(target) {
			target = parent + "/" + target
		}
		if target, err = resolve(target, depth+1); err != nil {
			return "", err
		}
		for _, uid := range []uint32{ownerOf(dir), ownerOf(link)} {
			if info, err := os.Lstat(target); uid != 0 && (err != nil || ownerOf(info) != uid) {
				return "", fmt.Errorf("%s is a symbolic link that user %d controls, and that user does not own %q: "+
					"remove the link, or use the real path", at, uid, target)
			}
		}
		at = target
	}
	return at, nil
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

// WritableDir resolves a directory that the service needs to write to, and returns the line of a unit that allows that.
// It is the only way for a path to get into a unit as text.
func WritableDir(dir string) (resolved, line string, err error) {
	resolved = dir
	if _, err := os.Stat(dir); err == nil { // the directory of a failed disk may be missing
		resolved, err = ResolveSafely(dir)
		if err != nil {
			return "", "", err
		}
	}
	switch {
	case utf8.ValidString(resolved) && !strings.ContainsFunc(resolved, unicode.IsControl):
		quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%")
		return resolved, `ReadWritePaths="-` + quote.Replace(resolved) + `"`, nil
	case resolved == dir:
		return "", "", fmt.Errorf("a systemd unit cannot contain the path %q: use one in UTF-8, without control characters", dir)
	}
	return "", "", fmt.Errorf("%q is a link to %q, and a systemd unit cannot contain that path: replace the link with the directory itself", dir, resolved)
}
