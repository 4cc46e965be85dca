package trust

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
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
	addressFile = "addresses.json"
	lockFile    = "LOCK"
)

// DefaultDir is the directory that all daemons of a machine share, unless identity-dir names another one.
const DefaultDir = "/var/lib/ashlar/identity"

// stamps detect changes to the files.
type stamps [2]struct {
	time  time.Time
	inode uint64
}

// stamp returns the stamps of the files, the zero value for a machine that has not joined.
func stamp(dir string) (seen stamps, err error) {
	if dir == DefaultDir { // a first-release daemon of another user may have created the parent directory with private permissions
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
			return seen, fmt.Errorf("trust: %s: %w: let the daemon's user read it, or set identity-dir", filepath.Join(dir, name), err)
		}
		seen[n].time = time.Unix(s.Mtim.Unix())
		seen[n].inode = s.Ino
	}
	return seen, nil
}

// read reads the files. A machine that has lost its certificate still knows that the cluster is closed.
func read(dir string, withCertificate bool) (*known, error) {
	s, err := readState(workingDir, filepath.Join(dir, stateFile))
	if err != nil {
		return nil, err
	}
	if !withCertificate {
		return newKnown(s, nil)
	}
	path := filepath.Join(dir, machineFile)
	text, err := ReadFile(path)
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

func readState(from *node, path string) (*metav1.TrustState, error) {
	text, err := from.read(path)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	s := &metav1.TrustState{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, s); err != nil {
		return nil, damaged(path, err)
	}
	return s, nil
}

// rejoinHint is the remedy for a lost certificate.
const rejoinHint = "give the machine a new certificate with ashlar machine join. If no metaserver is active without this machine, " +
	"empty its identity-dir except for seal.key, and restart etcd and the metaserver"

func damaged(path string, err error) error {
	return fmt.Errorf("trust: %s is damaged (%w): %s", path, err, rejoinHint)
}

// SealKeyFile returns the path of the seal key that a metaserver's machine received when it joined.
func SealKeyFile(dir string) string { return filepath.Join(dir, sealFile) }

// saveState writes a state, unless another daemon of the machine has written that one or a later one. The caller holds
// the lock of the directory.
func saveState(dir *node, s *metav1.TrustState) error {
	if kept, err := readState(dir, stateFile); err == nil && (later(kept, s) || proto.Equal(kept, s)) {
		return nil
	}
	text, err := protojson.MarshalOptions{Multiline: true}.Marshal(s)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return dir.write(stateFile, append(text, '\n'), 0o644)
}

// Writable creates the directory of an Identity if it is missing, and returns an error if its files cannot be written.
func Writable(dir string) error { return locked(dir, func(*node) error { return nil }) }

// ReadFile reads a file in the directory of an Identity. It is safe for root even if another user owns that directory.
func ReadFile(path string) ([]byte, error) { return workingDir.read(path) }

// Mark creates an empty file in the directory of an Identity, as safely as ReadFile reads one.
func Mark(path string) error {
	return locked(filepath.Dir(path), func(dir *node) error { return dir.write(filepath.Base(path), nil, 0o600) })
}
