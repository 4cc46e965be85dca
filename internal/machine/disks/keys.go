package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
)

// Passphrases are the passphrases that may open a disk.
type Passphrases struct {
	// Current is the one that the disk should have. Earlier are from disk keys that were replaced.
	Current string
	Earlier []string
	// Unsaved means that Current has replaced another one, and is not in a recovery key file yet. No disk may get it.
	Unsaved bool
}

// PassphraseSource returns the passphrases of the disk with a LUKS UUID.
type PassphraseSource func(ctx context.Context, uuid string) (Passphrases, error)

var errUnsaved = errors.New(`the disk key was replaced, and no recovery key file is known to have the new one: ` +
	`write one with "ashlar metadata recovery-key FILE", check your copy with "ashlar metadata recovery-key --verify FILE", ` +
	`and run the command again`)

var errNoKey = errors.New(`add the disk to a machine of its cluster with "ashlar disk add", join that cluster with "ashlar setup --join TOKEN" ` +
	`or, if none of its machines is left, run "ashlar recover" with --recovery-key-file FILE`)

// passphrases asks the source of the host, or else reads the key file.
func (h Host) passphrases(ctx context.Context, uuid string) (Passphrases, error) {
	if h.Source != nil {
		return h.Source(ctx, uuid)
	}
	text, err := os.ReadFile(h.keyFile(uuid))
	if errors.Is(err, fs.ErrNotExist) {
		return Passphrases{}, errNoKey
	}
	return Passphrases{Current: string(text)}, err
}

// PassphraseID identifies the passphrase in the key file of a disk. It is "" if that file cannot be read.
func (h Host) PassphraseID(uuid string) string {
	text, err := os.ReadFile(h.keyFile(uuid))
	if err != nil {
		return ""
	}
	return recoverykey.PassphraseID(string(text))
}

// DerivedFrom returns the source for disk keys, which may be nil.
func DerivedFrom(keys recoverykey.DiskKeys) PassphraseSource {
	return func(_ context.Context, uuid string) (Passphrases, error) {
		if keys == nil {
			return Passphrases{}, errNoKey
		}
		all := keys.Passphrases(uuid)
		return Passphrases{Current: all[0], Earlier: all[1:]}, nil
	}
}

// pendingKeyFile holds the disk keys during a setup that creates or recovers a cluster.
func (h Host) pendingKeyFile() string { return filepath.Join(h.keys, "cluster") }

// PendingKey returns the disk keys that SetPendingKey has stored, or nil.
func (h Host) PendingKey() (recoverykey.DiskKeys, error) {
	key, err := os.ReadFile(h.pendingKeyFile())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err == nil && (len(key) == 0 || len(key)%recoverykey.DiskKeySize != 0):
		return nil, fmt.Errorf(`%s is damaged: undo the setup with "ashlar setup --reset", and run it again`, h.pendingKeyFile())
	}
	return recoverykey.SplitDiskKeys(key), err
}

// SetPendingKey stores disk keys until the cluster has them. nil removes them.
func (h Host) SetPendingKey(keys recoverykey.DiskKeys) error {
	if keys == nil {
		return atomicfile.Remove(h.pendingKeyFile())
	}
	return h.storeKey(h.pendingKeyFile(), keys.Bytes())
}

// NeedsNewKey reports whether the request asks for encryption in a cluster without a disk key.
func (p *Plan) NeedsNewKey() bool {
	return len(p.Disks) > 0 && p.request.encrypts() && !p.request.ClusterEncrypts
}

// encryptedDisk returns the device at a path and its UUID, if it is an encrypted disk that may hold data.
func (h Host) encryptedDisk(path string) (d blockdev.Device, uuid string) {
	info, err := os.Stat(path)
	if err != nil || info.Mode().Type() != fs.ModeDevice {
		return d, ""
	}
	d, err = h.device(info)
	if err != nil || h.checkKind(d) != nil {
		return d, ""
	}
	header, _ := readLUKSHeader(d) // Check reports an unreadable device
	return d, header.content().uuid
}

// CheckKeys returns an error if one of the paths is an encrypted disk that cannot be opened. Without this check, such a
// disk would seem to have no data.
func (h Host) CheckKeys(ctx context.Context, paths []string) error {
	for _, path := range paths {
		if d, uuid := h.encryptedDisk(path); uuid != "" {
			if _, err := h.testedPassphrase(ctx, d, uuid); err != nil {
				return err
			}
		}
	}
	return nil
}

// EncryptedDisks returns those of the paths that are encrypted disks.
func (h Host) EncryptedDisks(paths []string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		_, uuid := h.encryptedDisk(path)
		return uuid == ""
	})
}

// UnusedEncryptedDisks returns the paths of the machine's encrypted disks that are not mounted.
func (h Host) UnusedEncryptedDisks(ctx context.Context) (paths []string) {
	devices, _ := h.freeDevices(ctx) // the administrator can still name the disks
	for _, d := range devices {
		if d.Encrypted {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// ForgetKeys closes the machine's encrypted disks, and deletes their keys. It makes those without data blank, because their
// cluster may no longer exist. It returns the devices that keep their data.
func (h Host) ForgetKeys(ctx context.Context) (kept []string, err error) {
	files, err := os.ReadDir(h.keys)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	devices, err2 := h.sys.Devices()
	t, err3 := h.ReadTable()
	if err := errors.Join(err, err2, err3); err != nil {
		return nil, err
	}
	for _, device := range devices {
		d, uuid := h.encryptedDisk(device.Path)
		if d.Number != device.Number || !slices.ContainsFunc(files, func(f fs.DirEntry) bool { return f.Name() == uuid }) {
			continue
		}
		if h.Read(ctx, d.Path, true, checkNoFiles) != nil {
			kept = append(kept, d.Path)
		} else if err := wipe(d); err != nil {
			return nil, err
		}
	}
	for _, f := range files {
		uuid := f.Name()
		if !recoverykey.ValidDiskUUID(uuid) {
			continue
		}
		if err := h.forgetDisk(ctx, t, uuid); err != nil {
			return nil, err
		}
	}
	return kept, h.SetPendingKey(nil)
}

// forgetDisk undoes whichever of its steps Apply has taken to mount an encrypted disk. The key file goes last, so that an
// interrupted reset finds the disk again.
func (h Host) forgetDisk(ctx context.Context, t *Table, uuid string) error {
	mounts, err := h.sys.Mounts()
	if err != nil {
		return err
	}
	for _, m := range mounts {
		if mappingUUID(m.Source) == uuid && h.mountNumber(m.Point) != 0 {
			if err := unmount(m.Point); err != nil {
				return err
			}
		}
	}
	if e, listed := t.find(func(e Entry) bool { return e.UUID == uuid }); listed {
		if err := h.unlist(e.Dir); err != nil {
			return err
		}
		_ = os.Remove(e.Dir) // only if it is empty
	}
	return h.detach(ctx, uuid)
}

// checkNoFiles returns an error unless a directory is empty, apart from what a chunkserver creates before it registers.
func checkNoFiles(dir string) error {
	entries, err := os.ReadDir(dir)
	if slices.ContainsFunc(entries, holdsContent) {
		return fs.ErrExist
	}
	return err
}
