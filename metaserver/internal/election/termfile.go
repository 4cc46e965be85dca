package election

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A TermFile keeps the term of a metaserver process in its data directory. When the process is killed, the next
// one on the same directory ends that term in etcd, and need not wait for its end.
//
// The file DIR/lease is locked (flock) for as long as a process uses the directory. So the owner of the lock knows
// that the previous process has ended. Its content is the note of the last owner (integers are little endian):
//
//	 0  8  magic "ashlease"
//	 8  4  version, 1
//	12  4  n, the bytes of the election's prefix
//	16 16  id of the machine's boot (/proc/sys/kernel/random/boot_id)
//	32  8  device and
//	40  8  inode of the file itself
//	48  8  etcd's id of its cluster
//	56  8  term: the id of the lease in etcd on which it rests
//	64 16  instance: a random number of the process whose term it is
//	80  n  the election's prefix
//	 …  4  CRC32C of all before
//
// The lock proves something about this file and this machine only. So the note counts only if it names both. In a
// copied directory the file has another inode or device. On another machine, or after a restart of the machine, the
// boot differs; a restart takes longer than a term
// lives without its process. The election also compares the instance with the one that is
// stored in etcd with the term. So a note about another cluster, or about a term that has ended, has no effect.
//
// A note that is missing, damaged or not trusted is no error: the process only waits for the end of the old term.
// The file is written in place, because a new file would have a new inode. It is not synced, because it has no use
// after a restart of the machine.

// termFileName is the name of the file in the data directory.
const termFileName = "lease"

// The wait for the lock: a killed process keeps its locks until the last of its threads has left the kernel.
const (
	lockWait = 5 * time.Second
	lockPoll = 20 * time.Millisecond
)

// bootID is the file in which Linux gives the id of the machine's boot.
const bootID = "/proc/sys/kernel/random/boot_id"

// DirInUseError says that another process uses the directory.
type DirInUseError struct {
	Dir string
}

func (e *DirInUseError) Error() string {
	return e.Dir + " is in use by another metaserver: stop it, or choose another directory (dir in the configuration)"
}

// TermFile is the file of a directory, locked until Close or the end of the process. Its methods are for one goroutine.
type TermFile struct {
	f      *os.File
	here   fileIdentity
	former TermNote
	known  bool
}

// OpenTermFile makes the directory if it is missing, takes the lock, and reads the note of the previous process. It waits at
// most lockWait for the lock, and then returns an *DirInUseError.
func OpenTermFile(ctx context.Context, dir string) (*TermFile, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("termfile: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, termFileName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("termfile: %w", err)
	}
	l := &TermFile{f: f}
	if err = l.lock(ctx, dir); err == nil {
		err = l.read()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return l, nil
}

// lock takes the lock.
func (l *TermFile) lock(ctx context.Context, dir string) error {
	for deadline := time.Now().Add(lockWait); ; {
		err := unix.Flock(int(l.f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, unix.EINTR):
			continue
		case !errors.Is(err, unix.EWOULDBLOCK):
			return fmt.Errorf("termfile: locking %s: %w", l.f.Name(), err)
		case time.Now().After(deadline):
			return &DirInUseError{dir}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(lockPoll):
		}
	}
}

// read determines the file's place and reads its note.
func (l *TermFile) read() error {
	var st unix.Stat_t
	if err := unix.Fstat(int(l.f.Fd()), &st); err != nil {
		return fmt.Errorf("termfile: %s: %w", l.f.Name(), err)
	}
	l.here = fileIdentity{dev: st.Dev, inode: st.Ino}
	text, err := os.ReadFile(bootID)
	if err != nil {
		return nil //nolint:nilerr // without a boot id no note is trusted
	}
	boot, err := hex.DecodeString(strings.ReplaceAll(strings.TrimSpace(string(text)), "-", ""))
	if err != nil || len(boot) != len(l.here.boot) {
		return nil //nolint:nilerr // as above
	}
	copy(l.here.boot[:], boot)
	b, err := io.ReadAll(io.NewSectionReader(l.f, 0, noteBytesMax+1))
	if err != nil {
		return nil //nolint:nilerr // a file that can not be read is as good as missing
	}
	if p, n, err := decodeNote(b); err == nil && p == l.here {
		l.former, l.known = n, true
	}
	return nil
}

// previous returns the note of the previous process on the directory, which has certainly ended. ok is false without a
// trusted note.
func (l *TermFile) previous() (n TermNote, ok bool) { return l.former, l.known }

// Store replaces the note in the file by n. After an error the file may have the old note, the new one or none.
func (l *TermFile) Store(n TermNote) error {
	if l.here.boot == ([16]byte{}) {
		return nil
	}
	b, err := encodeNote(l.here, n)
	if err != nil {
		return err
	}
	if _, err := l.f.WriteAt(b, 0); err != nil {
		return fmt.Errorf("termfile: %w", err)
	}
	if err := l.f.Truncate(int64(len(b))); err != nil {
		return fmt.Errorf("termfile: %w", err)
	}
	return nil
}

// Close releases the lock.
func (l *TermFile) Close() error { return l.f.Close() }
