package recordcopy

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// unfinished is the suffix of a file that is being written.
const unfinished = ".tmp"

// Dir is a directory of backup copies. It is safe for concurrent use.
type Dir struct {
	fs     vfs.FS
	path   string
	limits Limits
	// begun counts the files started so far, to give each a unique temporary name.
	begun atomic.Uint64

	mu    sync.Mutex
	files []File // newest first
}

// Open lists the copies in a directory, which need not exist.
func Open(fsys vfs.FS, dir string, l Limits) (*Dir, error) {
	d := &Dir{fs: fsys, path: dir, limits: l}
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	}
	if err != nil {
		return nil, fmt.Errorf("metadata backups: %w", err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, "records-") && strings.HasSuffix(n, unfinished) {
			_ = fsys.Remove(path.Join(dir, n)) // retried at the next start
		}
		f, ok := parse(n)
		if !ok {
			continue
		}
		info, err := fsys.Stat(path.Join(dir, n))
		if err != nil {
			return nil, fmt.Errorf("metadata backups: %w", err)
		}
		f.Size = info.Size
		d.files = append(d.files, f)
	}
	slices.SortFunc(d.files, newestFirst)
	return d, nil
}

// Newest returns the newest copy and its path; ok is false when there is none.
func (d *Dir) Newest() (f File, name string, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.files) == 0 {
		return f, "", false
	}
	return d.files[0], path.Join(d.path, d.files[0].Name()), true
}

// Files returns the copies, newest first.
func (d *Dir) Files() []File {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.files)
}

// Add durably stores a copy, and removes those that the limits do not retain. write produces the content, and may
// modify f. If it fails, nothing is stored.
func (d *Dir) Add(f *File, write func(io.Writer) error) error {
	if err := d.fs.MkdirAll(d.path); err != nil {
		return err
	}
	tmp := path.Join(d.path, fmt.Sprintf("records-new-%d%s", d.begun.Add(1), unfinished))
	if err := d.write(tmp, f, write); err != nil {
		_ = d.fs.Remove(tmp)
		return err
	}
	if err := d.fs.Rename(tmp, path.Join(d.path, f.Name())); err != nil {
		return err
	}
	if err := vfs.SyncDir(d.fs, d.path); err != nil {
		return err
	}
	d.mu.Lock()
	d.files = append(slices.DeleteFunc(d.files, func(o File) bool { return o.Name() == f.Name() }), *f)
	slices.SortFunc(d.files, newestFirst)
	gone := d.limits.superfluous(d.files)
	d.files = slices.DeleteFunc(d.files, func(o File) bool { return slices.Contains(gone, o) })
	d.mu.Unlock()
	var errs []error
	for _, g := range gone {
		errs = append(errs, d.fs.Remove(path.Join(d.path, g.Name())))
	}
	return errors.Join(errs...)
}

func (d *Dir) write(name string, f *File, write func(io.Writer) error) error {
	file, err := d.fs.Open(name, vfs.CreateMissing)
	if err != nil {
		return err
	}
	err = file.Truncate(0)
	w := io.NewOffsetWriter(file, 0)
	if err == nil {
		err = write(w)
	}
	if err == nil {
		f.Size, err = w.Seek(0, io.SeekCurrent)
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
