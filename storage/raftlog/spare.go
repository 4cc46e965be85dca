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
	// spareSuffix is the file name suffix of spares.
	spareSuffix = ".spare"
	// fillBytes is the length of one write when a file is filled.
	fillBytes = 1 << 20
	// nameDigits is the length of the number in a name.
	nameDigits = 16
)

// spareFile is a file that is ready to become a segment.
type spareFile struct {
	// name is relative to the log's directory, and size is in bytes.
	name string
	size int64
}

// numberedName returns the name of a numbered file.
func numberedName(number uint64, suffix string) string {
	return fmt.Sprintf("%0*x%s", nameDigits, number, suffix)
}

// parseNumberedName is the inverse of numberedName.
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

// newSparePool returns an empty pool for a directory.
func newSparePool(fs vfs.FS, dir string) *sparePool { return &sparePool{fs: fs, dir: dir} }

// markUsed records that a name with this number is in use.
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

// create creates a spare of size bytes without adding it to the pool. If fill is set, it writes zeros and syncs them;
// otherwise it only preallocates the blocks. After an error no file is left.
func (p *sparePool) create(size int64, fill bool) (spareFile, error) {
	sp := spareFile{name: p.nextName(), size: size}
	name := path.Join(p.dir, sp.name)
	f, err := p.fs.Create(name)
	if err != nil {
		return spareFile{}, err
	}
	err = f.Preallocate(0, size, false)
	if errors.Is(err, syscall.EOPNOTSUPP) {
		fill = true
		err = nil
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil && fill {
		err = fillZero(p.fs, name, size)
	}
	if err != nil {
		_ = p.fs.Remove(name) // the first error wins; the next Open removes a leftover file
		return spareFile{}, err
	}
	return sp, nil
}

// fillZero overwrites a file with zeros and syncs it. It uses direct I/O where possible, because the zeros would
// otherwise be copied twice and evict useful pages from the page cache.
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

// prepare adds one zero-filled spare of size bytes if there are fewer than limit, counting those being created, and
// reports whether it did.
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

// begin reserves a place in the pool for a spare that is about to be created.
func (p *sparePool) begin(limit int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.files)+p.mu.making >= limit {
		return false
	}
	p.mu.making++
	return true
}

// put adds a file that already has a spare's name.
func (p *sparePool) put(sp spareFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.files = append(p.mu.files, sp)
}

// take removes a spare from the pool. It takes the last one only if reserve is set.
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

// count returns the number of spares and their total size in bytes.
func (p *sparePool) count() (files int, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, sp := range p.mu.files {
		bytes += sp.size
	}
	return len(p.mu.files), bytes
}
