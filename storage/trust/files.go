package trust

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The files of an Identity.
const (
	machineFile = "machine.pem"
	stateFile   = "trust.json"
	sealFile    = "seal.key"
	requestFile = "request.json"
	lockFile    = "LOCK"
)

// DefaultDir is the directory that all daemons of a machine share, unless identity-dir names another one.
const DefaultDir = "/var/lib/ashlar/identity"

// stamps tell whether the files have changed.
type stamps [2]struct {
	time  time.Time
	inode uint64
}

// stamp returns the stamps of the files, the zero value for a machine that has not joined.
func stamp(dir string) (seen stamps, err error) {
	if dir == DefaultDir { // another user's daemon of the first release may have made the directory above for itself
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrPermission) {
			return seen, nil
		}
	}
	for n, name := range []string{stateFile, machineFile} {
		var s unix.Stat_t
		switch err := unix.Stat(filepath.Join(dir, name), &s); {
		case errors.Is(err, fs.ErrNotExist):
			return seen, nil
		case err != nil:
			return seen, fmt.Errorf("trust: %s: %w: let the user of the daemon read it, or set identity-dir", filepath.Join(dir, name), err)
		}
		seen[n].time, seen[n].inode = time.Unix(s.Mtim.Unix()), s.Ino
	}
	return seen, nil
}

// read reads the files. A machine that has lost its certificate still knows that the cluster is closed.
func read(dir string) (*known, error) {
	s, err := readState(dir)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, machineFile)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return newKnown(s, nil)
	case err != nil:
		return nil, fmt.Errorf("trust: %w", err)
	}
	c, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil, damaged(path, err)
	}
	return newKnown(s, &c)
}

func readState(dir string) (*metav1.TrustState, error) {
	path := filepath.Join(dir, stateFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	s := &metav1.TrustState{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, s); err != nil {
		return nil, damaged(path, err)
	}
	return s, nil
}

// anew is the remedy for a lost certificate.
const anew = "give the machine a new certificate with ashlar machine join. If no metaserver is active without this machine, " +
	"empty its identity-dir but for seal.key, and start etcd and metaserver again"

func damaged(path string, err error) error {
	return fmt.Errorf("trust: %s is damaged (%w): %s", path, err, anew)
}

// SealKeyFile is the path of the key that a metaserver's machine got when it joined.
func SealKeyFile(dir string) string { return filepath.Join(dir, sealFile) }

// saveState writes a state, unless another daemon of the machine has written that one or a later one. The caller holds
// the lock of the directory.
func saveState(dir string, s *metav1.TrustState) error {
	if kept, err := readState(dir); err == nil && (later(kept, s) || proto.Equal(kept, s)) {
		return nil
	}
	text, err := protojson.MarshalOptions{Multiline: true}.Marshal(s)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return write(dir, stateFile, append(text, '\n'), 0o644)
}

// Writable makes the directory of an Identity if it is missing, and returns an error if its files can not be written.
func Writable(dir string) error { return locked(dir, func() error { return nil }) }

// makeDir makes a directory, and those above, unless they are there.
func makeDir(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	if above := filepath.Dir(dir); above != dir {
		if err := makeDir(above); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) { //nolint:gosec // the files have secrets, not the directory
		return err
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(own(f, filepath.Dir(dir)), f.Close())
}

// own gives a file that root has made the owner of a directory.
func own(f *os.File, dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("%s has no owner", dir)
	}
	return f.Chown(int(s.Uid), int(s.Gid))
}

// locked makes a directory if it is missing, and runs change under its lock.
func locked(dir string, change func() error) error {
	if err := makeDir(filepath.Clean(dir)); err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	defer f.Close() //nolint:errcheck // it gives the lock back
	if err := errors.Join(own(f, dir), unix.Flock(int(f.Fd()), unix.LOCK_EX)); err != nil {
		return fmt.Errorf("trust: %s: %w", f.Name(), err)
	}
	return change()
}

// write replaces a file, so that a reader sees the old or the new content.
func write(dir, name string, content []byte, mode fs.FileMode) error {
	path := filepath.Join(dir, name)
	f, err := os.CreateTemp(dir, name+".*")
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	_, err = f.Write(content)
	err = errors.Join(err, f.Chmod(mode), own(f, dir), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("trust: %w", err), os.Remove(f.Name()))
	}
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return errors.Join(d.Sync(), d.Close())
}
