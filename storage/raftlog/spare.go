package raftlog

import (
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// spareSuffix ends the name of a spare.
	spareSuffix = ".spare"
	// fillBytes is the length of one write when a file is filled.
	fillBytes = 1 << 20
	// nameDigits is the length of the number in a name.
	nameDigits = 16
)

// spareFile is a file that waits to become a segment.
type spareFile struct {
	// name is its name in the directory, Size its length in bytes.
	name string
	size int64
}

// numberedName returns the name of a numbered file.
func numberedName(number uint64, suffix string) string {
	return fmt.Sprintf("%0*x%s", nameDigits, number, suffix)
}

// parseNumberedName reads a name that Name made.
func parseNumberedName(name, suffix string) (number uint64, ok bool) {
	hex, ok := strings.CutSuffix(name, suffix)
	if !ok || len(hex) != nameDigits {
		return 0, false
	}
	number, err := strconv.ParseUint(hex, 16, 64)
	return number, err == nil && strings.ToLower(hex) == hex
}

// sparePool keeps files of one size ready to become segments, so that an append does not have to create one:
//
//	create ──► ready ──take──► the caller renames it to a segment
//	             ▲                         │
//	             └──────────put────────────┘ freed, and renamed to nextName
//
// Overwriting blocks that were written before needs no file system metadata update. A new file is therefore filled with
// zeros, which makes the first pass over it as fast as later ones. A sparePool is safe for concurrent use.
type sparePool struct {
	fs  vfs.FS
	dir string
	mu  struct {
		sync.Mutex
		files  []spareFile
		making int
		next   uint64 // the last number used in a name
	}
}

// newSparePool returns the pool of a directory, without files.
func newSparePool(fs vfs.FS, dir string) *sparePool { return &sparePool{fs: fs, dir: dir} }

// markUsed notes that a name with that number is in use.
func (p *sparePool) markUsed(number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.next = max(p.mu.next, number)
}

// nextName returns a name that was not used before.
func (p *sparePool) nextName() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.next++
	return numberedName(p.mu.next, spareSuffix)
}

// create makes a file of size bytes under a spare's name, which is not in the pool. fill writes and syncs it; else its blocks
// are only reserved. After an error no file is left.
func (p *sparePool) create(size int64, fill bool) (spareFile, error) {
	sp := spareFile{name: p.nextName(), size: size}
	name := path.Join(p.dir, sp.name)
	f, err := p.fs.Create(name)
	if err != nil {
		return spareFile{}, err
	}
	err = f.Preallocate(0, size, false)
	if errors.Is(err, syscall.EOPNOTSUPP) {
		fill, err = true, nil
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil && fill {
		err = fillZero(p.fs, name, size)
	}
	if err != nil {
		_ = p.fs.Remove(name) // the first error wins; the next Open removes a file that stays
		return spareFile{}, err
	}
	return sp, nil
}

// fillZero writes zeros to all of a file and syncs it. It passes by the page cache where the file system can: otherwise the zeros
// would cost two copies and push useful pages out.
func fillZero(fs vfs.FS, name string, size int64) error {
	err := fillBy(fs, name, size, vfs.ReadWrite|vfs.Direct)
	if errors.Is(err, syscall.EINVAL) { // no direct I/O here
		err = fillBy(fs, name, size, vfs.ReadWrite)
	}
	return err
}

func fillBy(fs vfs.FS, name string, size int64, flags vfs.OpenFlags) error {
	f, err := fs.Open(name, flags)
	if err != nil {
		return err
	}
	zeros := vfs.Aligned(int(min(size, fillBytes)))
	for off := int64(0); err == nil && off < size; off += fillBytes {
		_, err = f.WriteAt(zeros[:min(size-off, fillBytes)], off)
	}
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// prepare makes one filled spare of size bytes if there are fewer than limit, those being made included, and reports whether
// it did.
func (p *sparePool) prepare(size int64, limit int) (bool, error) {
	if !p.begin(limit) {
		return false, nil
	}
	sp, err := p.create(size, true)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.making--
	if err != nil {
		return false, err
	}
	p.mu.files = append(p.mu.files, sp)
	return true, nil
}

// begin claims a place for a spare about to be made.
func (p *sparePool) begin(limit int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.files)+p.mu.making >= limit {
		return false
	}
	p.mu.making++
	return true
}

// put adds a file that has a spare's name.
func (p *sparePool) put(sp spareFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.files = append(p.mu.files, sp)
}

// take gives a spare out; the last one only with reserve set.
func (p *sparePool) take(reserve bool) (spareFile, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.mu.files)
	if n == 0 || n == 1 && !reserve {
		return spareFile{}, false
	}
	sp := p.mu.files[n-1]
	p.mu.files = p.mu.files[:n-1]
	return sp, true
}

// count returns the number of spares, and their length together in bytes.
func (p *sparePool) count() (files int, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, sp := range p.mu.files {
		bytes += sp.size
	}
	return len(p.mu.files), bytes
}
