package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// The steps of a record.
const (
	stepAttaching = "attaching"
	stepAttached  = "attached"
	stepDetaching = "detaching"
)

// record is the state file of a volume, NAA.json.
type record struct {
	Spec
	Step string `json:"step"`
	// Boot is the ID of the boot in which the step was reached.
	Boot string `json:"boot"`
	// Discovered are the portals that a gateway has listed most recently.
	Discovered []Portal `json:"discovered,omitempty"`
	// MountDir is Mount.Dir without symbolic links.
	MountDir string `json:"mount_dir,omitempty"`
	// Protection is that of the mount point, if the attachment is persistent.
	Protection protection `json:"protection,omitzero"`
	// Force is the option of the detach in progress.
	Force bool `json:"force,omitempty"`
	// NoQueue is set before queueing is disabled, and until it is restored.
	NoQueue bool `json:"no_queue,omitempty"`
	// Refused is the time since which no path is up and the gateways refuse the binding. After revokeAfter, Revoked is set.
	Refused time.Time `json:"refused,omitzero"`
	Revoked bool      `json:"revoked,omitempty"`
}

// errDamaged means that a state file cannot be parsed.
var errDamaged = errors.New("the state file is damaged")

func (m *Manager) stateFile(naa string) string { return filepath.Join(m.dir, naa+".json") }

// load returns the record of a volume, or ErrNotAttached.
func (m *Manager) load(naa string) (*record, error) {
	b, err := os.ReadFile(m.stateFile(naa))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errorf(ErrNotAttached, "volume naa:%s is not attached to this host", naa)
	}
	if err != nil {
		return nil, err
	}
	r := &record{}
	if json.Unmarshal(b, r) != nil || r.NAA != naa { // the error could quote a secret
		return nil, fmt.Errorf("%s: %w: detach the volume and attach it again", m.stateFile(naa), errDamaged)
	}
	return r, nil
}

// recorded returns the NAAs that have a file with one of the suffixes in the state directory.
func (m *Manager) recorded(suffixes ...string) (naas []string, err error) {
	entries, err := os.ReadDir(m.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if naa, suffix, _ := strings.Cut(e.Name(), "."); naaPattern.MatchString(naa) && slices.Contains(suffixes, suffix) {
			naas = append(naas, naa)
		}
	}
	return slices.Compact(naas), err
}

// volume is a locked volume, during one operation.
type volume struct {
	*Manager
	record
	// known reports whether the record is from a state file. Otherwise only its NAA and name are set.
	known bool
	// damaged is the error of a state file that cannot be parsed.
	damaged error
	// accepted reports whether a gateway has accepted the binding during this operation.
	accepted bool
	// hurried means that somebody waits for the device, so a slow gateway is left to the repair.
	hurried bool
	lock    *os.File
	actions []string
}

// errLocked means that another operation has the volume.
var errLocked = errors.New("the volume is locked")

// open locks a volume and reads its record. Without wait, it returns errLocked instead of waiting.
func (m *Manager) open(ctx context.Context, naa string, wait bool) (*volume, error) {
	if err := checkNAA(naa); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return nil, err
	}
	v := &volume{Manager: m, record: record{Spec: Spec{Name: "naa:" + naa, NAA: naa}}}
	var err error
	if late := await(ctx, slowTimeout, "another operation on volume "+v.Name, func() bool {
		v.lock, err = tryLock(filepath.Join(m.dir, naa+".lock"))
		return !wait || !errors.Is(err, errLocked)
	}); late != nil {
		return nil, late
	}
	if err != nil {
		return nil, err
	}
	switch r, err := m.load(naa); {
	case err == nil:
		v.record = *r
		v.known = true
	case errors.Is(err, errDamaged):
		v.damaged = err
	case !errors.Is(err, ErrNotAttached):
		v.close()
		return nil, err
	}
	return v, nil
}

func tryLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
		// The previous holder may have removed the file.
		held, _ := f.Stat()
		if now, err := os.Stat(path); err == nil && os.SameFile(held, now) {
			return f, nil
		}
	}
	_ = f.Close() // it is empty
	if err == nil || errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errLocked
	}
	return nil, fmt.Errorf("locking %s: %w", path, err)
}

// close releases the lock, unless a tool that is still running has inherited it.
func (v *volume) close() {
	if !exists(v.stateFile(v.NAA)) {
		_ = os.Remove(v.stateFile(v.NAA) + ".new") // usually there is none
		_ = os.Remove(v.lock.Name())               // Reconcile tries again
	}
	_ = v.lock.Close() // it is empty
}

func (v *volume) save() error {
	b, err := json.MarshalIndent(&v.record, "", "  ")
	if err != nil {
		return err
	}
	v.known = true
	return atomicfile.WriteVia(v.stateFile(v.NAA)+".new", v.stateFile(v.NAA), b, 0o600)
}

// saveUnlessFull is save for the steps of a detach, which a full disk must not prevent.
func (v *volume) saveUnlessFull() error {
	if err := v.save(); !errors.Is(err, unix.ENOSPC) {
		return err
	}
	return nil
}

// forget removes the state file.
func (v *volume) forget() error {
	v.known = false
	if err := os.Remove(v.stateFile(v.NAA)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(v.dir)
}
