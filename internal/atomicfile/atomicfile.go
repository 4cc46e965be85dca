// Package atomicfile writes files so that they survive a power cut. When a function of this package has succeeded, the
// content and the name are on stable storage. Until then, the name has its previous content, or does not exist.
package atomicfile

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Write replaces the file at path with content.
func Write(path string, content []byte, mode fs.FileMode) error {
	return WriteFrom(path, mode, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// WriteFrom replaces the file at path with what produce writes. The file gets exactly mode, whatever the umask is.
func WriteFrom(path string, mode fs.FileMode, produce func(io.Writer) error) error {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+".*.tmp")
	if err != nil {
		return err
	}
	err = cmp.Or(fill(f, mode, produce), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error is the one to report
		return err
	}
	return SyncDir(dir)
}

// privateMode is the mode of a file from os.CreateTemp.
const privateMode = 0o600

func fill(f *os.File, mode fs.FileMode, produce func(io.Writer) error) error {
	if err := produce(f); err != nil {
		return err
	}
	if mode != privateMode { // removable media and network shares may refuse any change of mode
		if err := f.Chmod(mode); err != nil {
			return err
		}
	}
	return f.Sync()
}

// SyncDir makes the names in a directory durable, if its file system can do that.
func SyncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) { // some network and FUSE file systems
		err = nil
	}
	return errors.Join(err, f.Close())
}
