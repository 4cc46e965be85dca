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

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// A TermFile records the lease of a metaserver process in its data directory. If the process is killed, the next one on
// the same directory revokes that lease instead of waiting for it to expire.
//
// The file DIR/lease is locked (flock) for as long as a process uses the directory, so the holder of the lock knows
// that the previous process has exited. The file contains the last holder's note (integers are little endian):
//
//	 0  8  magic "ashlease"
//	 8  4  version, 1
//	12  4  n, the length of the election prefix
//	16 16  the machine's boot id (/proc/sys/kernel/random/boot_id)
//	32  8  device and
//	40  8  inode of the file itself
//	48  8  etcd's cluster id
//	56  8  id of the term's etcd lease
//	64 16  instance: the random id of the process that holds the lease
//	80  n  the election prefix
//	 …  4  CRC32C of all preceding bytes
//
// The lock proves something only about this file on this machine, so a note is trusted only if it names both. In a
// copied directory, the file has another inode or device. On another machine, or after a reboot, the boot id differs; a
// reboot takes longer than a lease outlives its process. The election also compares the instance with the one stored in
// etcd under the lease, so a note about another cluster or an expired lease has no effect.
//
// A missing, damaged or untrusted note is not an error: the process just waits for the old lease to expire. The file is
// written in place, because a new file would have a new inode. It is not synced, because it is useless after a reboot.

// termFileName is the name of the file in the data directory.
const termFileName = "lease"

// Timeout and poll interval for the lock. A killed process keeps its locks until its last thread has left the kernel.
const (
	lockWait = 5 * time.Second
	lockPoll = 20 * time.Millisecond
)

// bootID is the file in which Linux exposes the boot id.
const bootID = "/proc/sys/kernel/random/boot_id"

// DirInUseError reports that another process is using the directory.
type DirInUseError struct {
	Dir string
}

func (e *DirInUseError) Error() string {
	return e.Dir + " is in use by another metaserver: stop it, or choose another directory (dir in the configuration)"
}

// TermFile is the term file of a directory, locked until Close or process exit. It is not safe for concurrent use.
type TermFile struct {
	f      *os.File
	here   fileIdentity
	former TermNote
	known  bool
}

// OpenTermFile creates the directory if necessary, takes the lock, and reads the previous process's note. It returns a
// *DirInUseError if it cannot get the lock within lockWait.
func OpenTermFile(ctx context.Context, dir string) (*TermFile, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("election: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, termFileName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("election: %w", err)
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
			return fmt.Errorf("election: locking %s: %w", l.f.Name(), err)
		case time.Now().After(deadline):
			return &DirInUseError{dir}
		}
		if wait.Sleep(ctx, lockPoll) != nil {
			return context.Cause(ctx)
		}
	}
}

// read determines the file's identity and reads its note.
func (l *TermFile) read() error {
	var st unix.Stat_t
	if err := unix.Fstat(int(l.f.Fd()), &st); err != nil {
		return fmt.Errorf("election: %s: %w", l.f.Name(), err)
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
		return nil //nolint:nilerr // an unreadable file counts as missing
	}
	if p, n, err := decodeNote(b); err == nil && p == l.here {
		l.former = n
		l.known = true
	}
	return nil
}

// previous returns the note of the previous process on the directory, which has certainly exited. ok is false if there
// is no trusted note.
func (l *TermFile) previous() (n TermNote, ok bool) { return l.former, l.known }

// Store replaces the note in the file with n. After an error, the file may hold the old note, the new one or none.
func (l *TermFile) Store(n TermNote) error {
	if l.here.boot == ([16]byte{}) {
		return nil
	}
	b, err := encodeNote(l.here, n)
	if err != nil {
		return err
	}
	if _, err := l.f.WriteAt(b, 0); err != nil {
		return fmt.Errorf("election: %w", err)
	}
	if err := l.f.Truncate(int64(len(b))); err != nil {
		return fmt.Errorf("election: %w", err)
	}
	return nil
}

// Close releases the lock.
func (l *TermFile) Close() error { return l.f.Close() }
