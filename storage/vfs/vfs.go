// Package vfs is the file system interface of ashlar's storage. The raft log and the block store do all their disk
// operations through FS and File, so tests can crash, fill or break the disk at any operation:
//
//	raftlog, blockstore
//	        |
//	   FS / File
//	        |
//	  +-----+------+----------------------------+
//	 OS()        vfstest.NewMem()          vfstest.NewFault(FS, Injector)
//	 the real    memory; Crash loses       any of the others, with errors,
//	 thing       unsynced changes          short writes and flipped bits
//
// # Durability
//
// The contract is the weakest one that a POSIX file system provides, and vfstest.Mem provides no more:
//
//   - The changes made by WriteAt, Truncate, Preallocate and PunchHole are durable once a later File.Sync has returned
//     nil.
//   - Until then, a crash leaves each 512-byte sector with any of the contents it had since the last Sync,
//     independently of other sectors, and the file with any of the sizes it had since then.
//   - Create, Remove, Rename and MkdirAll change only the parent directory. They are durable once a Dir.Sync of that
//     directory has returned nil. File.Sync does not sync the name of a new file.
//   - Rename is atomic: after a crash it either happened or did not.
//
// After Sync fails, the state of the bytes written since the last successful Sync is unknown. Sync must not be retried,
// because a later success proves nothing.
package vfs

import (
	"errors"
	"io"
	"syscall"
	"unsafe"
)

// SectorSize is the unit, in bytes, that a disk writes atomically; vfstest.Mem tears writes at its multiples.
const SectorSize = 512

// ErrLocked is returned by FS.Lock when the lock is already held.
var ErrLocked = errors.New("vfs: locked by another process")

// IsShortage reports whether an error from Create, Open, OpenDir, Remove or Rename means that the process is out of
// file descriptors or the system is out of memory. In that case the operation had no effect and the disk has not
// failed. It is not meaningful for errors from File.
func IsShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// IsNoSpace reports whether err means that the file system is full or the user's quota is exhausted.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// OpenFlags control how FS.Open opens a file.
type OpenFlags uint32

const (
	// ReadOnly opens for reading; every write fails. It is the zero value.
	ReadOnly OpenFlags = 0
	// ReadWrite opens for reading and writing.
	ReadWrite OpenFlags = 1 << iota
	// CreateMissing creates the file, empty, if there is none. It implies ReadWrite.
	CreateMissing
	// Direct makes reads and writes bypass the page cache (O_DIRECT). The offset, length and buffer address must be
	// multiples of DirectAlign, or the call fails with syscall.EINVAL. A file system without direct I/O returns
	// syscall.EINVAL from Open or from the first write; the caller should then open the file without this flag. Other
	// open handles of the same file see the written bytes.
	Direct
	// Random declares that reads are not sequential, which disables readahead.
	Random
	// Regular refuses a symbolic link, a named pipe and anything else that is not a regular file, without waiting.
	Regular
)

// DirectAlign is the alignment that Direct requires, in bytes.
const DirectAlign = 4096

// Aligned returns n zero bytes whose address is a multiple of DirectAlign.
func Aligned(n int) []byte { return AlignedAt(make([]byte, n+DirectAlign-1), n, 0) }

// AlignedAt returns an n-byte slice of space in which the address of the byte at index at is a multiple of DirectAlign,
// so that the bytes from there on can be written without a copy. It returns nil if space is shorter than
// n+DirectAlign-1 bytes.
func AlignedAt(space []byte, n, at int) []byte {
	if len(space) < n+DirectAlign-1 {
		return nil
	}
	skip := int(-(uintptr(unsafe.Pointer(unsafe.SliceData(space))) + uintptr(at)) % DirectAlign)
	return space[skip : skip+n : skip+n]
}

// IsAligned reports whether b and off meet the alignment that Direct requires.
func IsAligned(b []byte, off int64) bool {
	return off%DirectAlign == 0 && len(b)%DirectAlign == 0 && uintptr(unsafe.Pointer(unsafe.SliceData(b)))%DirectAlign == 0
}

// FS is a file system. Paths are slash separated; a name is a path of a file or directory. All methods may be
// called concurrently. Errors wrap the cause: errors.Is finds fs.ErrNotExist, fs.ErrExist, syscall.ENOSPC and
// syscall.EIO in them.
type FS interface {
	// Create creates an empty file and opens it for reading and writing. It returns fs.ErrExist if the file exists.
	Create(name string) (File, error)
	// Open opens an existing file, or creates it if flags include CreateMissing.
	Open(name string, flags OpenFlags) (File, error)
	// OpenDir opens a directory in order to sync it.
	OpenDir(name string) (Dir, error)
	// Remove deletes a file or an empty directory. A file that is open stays readable until it is closed.
	Remove(name string) error
	// Rename renames a file, replacing any existing file at newname.
	Rename(oldname, newname string) error
	// List returns the sorted base names in a directory.
	List(dir string) ([]string, error)
	// MkdirAll creates a directory and its missing parents. It does not sync them.
	MkdirAll(dir string) error
	// Stat describes a file or directory.
	Stat(name string) (Info, error)
	// Lock takes an exclusive lock on the named file, creating it if necessary. The lock is held until the closer is
	// closed or the process exits. If the lock is already held, Lock returns ErrLocked immediately.
	Lock(name string) (io.Closer, error)
	// Space returns the size and free space of the file system that contains dir.
	Space(dir string) (Space, error)
}

// File is an open file. All methods but Close may be called concurrently.
type File interface {
	// ReadAt reads len(p) bytes at off, or returns io.EOF with the bytes before the end of the file. It borrows p.
	io.ReaderAt
	// WriteAt writes all of p at off, growing the file as needed, or returns an error with the count that may have
	// been written. It borrows p until it returns.
	io.WriterAt
	// Sync makes the file's data and size durable (fdatasync). See the package comment for the meaning of an error.
	Sync() error
	// Truncate sets the size in bytes; bytes beyond the old size read as zero.
	Truncate(size int64) error
	// Size returns the size in bytes.
	Size() (int64, error)
	// Preallocate reserves disk space for [off, off+length), whose unwritten bytes read as zero. The file grows to
	// off+length if it is shorter, unless keepSize is set. ENOSPC leaves the size as it was.
	Preallocate(off, length int64, keepSize bool) error
	// PunchHole deallocates [off, off+length), which then reads as zeros. The size does not change.
	PunchHole(off, length int64) error
	// Close releases the file. It does not sync.
	Close() error
}

// WriteSync writes all of p at off and then makes the file's data durable. If f is not a SyncWriter, it calls WriteAt
// and Sync.
func WriteSync(f File, p []byte, off int64) error {
	if s, ok := f.(SyncWriter); ok {
		return s.WriteSync(p, off)
	}
	if _, err := f.WriteAt(p, off); err != nil {
		return err
	}
	return f.Sync()
}

// SyncWriter is implemented by the files of OS. It combines WriteAt and Sync, so that the goroutine blocks once instead
// of twice.
type SyncWriter interface {
	// WriteSync is equivalent to the function WriteSync.
	WriteSync(p []byte, off int64) error
}

// WriteDurable writes all of p at off and makes it durable. Unlike WriteSync, it may leave earlier writes as they are. If f
// is not a DurableWriter, it calls WriteSync.
func WriteDurable(f File, p []byte, off int64) error {
	if d, ok := f.(DurableWriter); ok {
		return d.WriteDurable(p, off)
	}
	return WriteSync(f, p, off)
}

// DurableWriter is implemented by the files of OS. With direct I/O on ext4 and XFS, no thread waits for such a write.
type DurableWriter interface {
	// WriteDurable is equivalent to the function WriteDurable.
	WriteDurable(p []byte, off int64) error
}

// Prefetcher is implemented by the files of OS. It starts reading data before ReadAt needs it.
type Prefetcher interface {
	// Prefetch starts reading length bytes at off into the page cache and does not wait for them.
	Prefetch(off, length int64)
}

// Dir is an open directory.
type Dir interface {
	// Sync makes the directory's entries durable.
	Sync() error
	// Close releases the directory.
	Close() error
}

// Info describes a file.
type Info struct {
	// Size is the length of a file in bytes, 0 for a directory.
	Size int64
	// Allocated is the disk space that the file uses, in bytes.
	Allocated int64
	// IsDir reports whether the file is a directory.
	IsDir bool
}

// Space describes the capacity of a file system, in bytes.
type Space struct {
	// Total is the size of the file system.
	Total int64
	// Free is the space that an unprivileged writer may still allocate.
	Free int64
	// BlockSize is the unit in which space is allocated, or 0 if it is unknown.
	BlockSize int64
}

// SyncDir opens the directory name, syncs it and closes it.
func SyncDir(fs FS, name string) error {
	d, err := fs.OpenDir(name)
	if err != nil {
		return err
	}
	if err := d.Sync(); err != nil {
		_ = d.Close() // the sync error is the one that matters
		return err
	}
	return d.Close()
}
