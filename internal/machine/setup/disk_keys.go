package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
)

// The passphrase of an encrypted disk is derived from the cluster's disk key. A machine asks its cluster for it. Only one
// that creates or recovers a cluster has the disk key itself, because it needs its disks before a metaserver runs. It keeps
// the key in a file until the cluster has it.

// passphraseSource returns the passphrase of the disk with a LUKS UUID.
type passphraseSource func(ctx context.Context, uuid string) (string, error)

var errNoKey = errors.New(`add the disk to a machine of its cluster with "ashlar machine disk add", join that cluster with "ashlar setup --join TOKEN" ` +
	`or, if none of its machines is left, run "ashlar setup --recover" with --recovery-key-file FILE`)

// passphrase asks the source of the host, or else reads the key file.
func (h diskHost) passphrase(ctx context.Context, uuid string) (string, error) {
	if h.source != nil {
		return h.source(ctx, uuid)
	}
	text, err := os.ReadFile(h.keyFile(uuid))
	if errors.Is(err, fs.ErrNotExist) {
		return "", errNoKey
	}
	return string(text), err
}

// derivedFrom returns the source for a disk key, which may be nil.
func derivedFrom(key []byte) passphraseSource {
	return func(_ context.Context, uuid string) (string, error) {
		if key == nil {
			return "", errNoKey
		}
		return recoverykey.DiskPassphrase(key, uuid), nil
	}
}

// fromCluster returns a source that makes one successful call for each disk, because each call is audited.
func fromCluster(call func(context.Context, *metav1.DiskPassphraseRequest) (*metav1.DiskPassphraseReply, error)) passphraseSource {
	known := map[string]string{}
	return func(ctx context.Context, uuid string) (string, error) {
		if known[uuid] != "" {
			return known[uuid], nil
		}
		reply, err := call(ctx, &metav1.DiskPassphraseRequest{Uuid: uuid})
		if err != nil {
			return "", diskKeyError(err)
		}
		known[uuid] = reply.GetSecret()
		return known[uuid], nil
	}
}

func diskKeyError(err error) error {
	if status.Code(err) == codes.Unimplemented {
		return errors.New("the cluster's active metaserver runs a release without encrypted disks: upgrade the cluster first")
	}
	return callError(err)
}

// createDiskKey makes a running cluster encrypt its new disks.
func createDiskKey(ctx context.Context, cluster metav1.TrustClient) error {
	_, err := cluster.CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{})
	return diskKeyError(err)
}

const saveRecoveryKey = `This is the cluster's first encrypted disk, and the recovery key files that you have saved do not open it. ` +
	`Write a new one with "ashlar metadata recovery-key FILE", and keep it outside the cluster.`

// pendingKeyFile holds the disk key during a setup that creates or recovers a cluster.
func (h diskHost) pendingKeyFile() string { return filepath.Join(h.keys, "cluster") }

// pendingKey returns nil if the file does not exist.
func (h diskHost) pendingKey() ([]byte, error) {
	key, err := os.ReadFile(h.pendingKeyFile())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err == nil && len(key) != recoverykey.DiskKeySize:
		return nil, fmt.Errorf(`%s is damaged: undo the setup with "ashlar setup --reset", and run it again`, h.pendingKeyFile())
	}
	return key, err
}

// setPendingKey stores a disk key. nil removes it.
func (h diskHost) setPendingKey(key []byte) error {
	if key == nil {
		return atomicfile.Remove(h.pendingKeyFile())
	}
	return h.storeKey(h.pendingKeyFile(), key)
}

// handOverKey gives the pending key, if there is one, to the cluster.
func (h diskHost) handOverKey(ctx context.Context, cluster metav1.TrustClient) error {
	key, err := h.pendingKey()
	if key == nil || err != nil {
		return err
	}
	if _, err := cluster.CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{Secret: key}); err != nil {
		return diskKeyError(err)
	}
	return h.setPendingKey(nil)
}

// chooseDiskKey sets the source of passphrases for a machine that creates or joins a cluster, and checks that it opens the
// named disks.
func (r *run) chooseDiskKey(ctx context.Context, p *plan) (err error) {
	if r.Token != nil {
		r.host.source = fromCluster(func(ctx context.Context, request *metav1.DiskPassphraseRequest) (reply *metav1.DiskPassphraseReply, err error) {
			err = r.callAsJoiner(ctx, p, "", func(ctx context.Context, cluster metav1.TrustClient, secret string, kept []byte) (err error) {
				request.Secret = secret
				request.Request = kept
				reply, err = cluster.DiskPassphrase(ctx, request)
				return err
			})
			return reply, err
		})
		return r.host.checkKeys(ctx, r.Disks)
	}
	if r.journal != nil {
		p.diskKey, err = r.host.pendingKey()
	}
	if p.diskKey == nil && r.Encrypt != nil && *r.Encrypt {
		p.diskKey = recoverykey.NewDiskKey()
	}
	r.host.source = derivedFrom(p.diskKey)
	return err
}

// prepareDiskKey makes sure that there is a disk key, if the plan needs one.
func (r *run) prepareDiskKey(ctx context.Context, p *plan) error {
	if r.Token == nil {
		return r.host.setPendingKey(p.diskKey)
	}
	if !p.disks.needsNewKey() {
		return nil
	}
	err := r.callAsJoiner(ctx, p, "", func(ctx context.Context, cluster metav1.TrustClient, _ string, _ []byte) error {
		return createDiskKey(ctx, cluster)
	})
	if err == nil {
		r.warn(saveRecoveryKey)
	}
	return err
}

// needsNewKey reports whether the request asks for encryption in a cluster without a disk key.
func (p *DiskPlan) needsNewKey() bool {
	return len(p.Disks) > 0 && p.request.encrypts() && !p.request.ClusterEncrypts
}

// encryptedDisk returns the device at a path and its UUID, if it is an encrypted disk that may hold data.
func (h diskHost) encryptedDisk(path string) (d blockdev.Device, uuid string) {
	info, err := os.Stat(path)
	if err != nil || info.Mode().Type() != fs.ModeDevice {
		return d, ""
	}
	d, err = h.device(info)
	if err != nil || h.checkKind(d) != nil {
		return d, ""
	}
	header, _ := readLUKSHeader(d) // CheckDisks reports an unreadable device
	return d, header.content().uuid
}

// checkKeys returns an error if one of the paths is an encrypted disk that cannot be opened. Without this check, such a
// disk would seem to have no data.
func (h diskHost) checkKeys(ctx context.Context, paths []string) error {
	for _, path := range paths {
		if d, uuid := h.encryptedDisk(path); uuid != "" {
			if _, err := h.testedPassphrase(ctx, d, uuid); err != nil {
				return err
			}
		}
	}
	return nil
}

// encryptedDisks returns those of the paths that are encrypted disks.
func (h diskHost) encryptedDisks(paths []string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		_, uuid := h.encryptedDisk(path)
		return uuid == ""
	})
}

// unusedEncryptedDisks returns the paths of the machine's encrypted disks that are not mounted.
func (h diskHost) unusedEncryptedDisks(ctx context.Context) (paths []string) {
	devices, _ := h.freeDevices(ctx) // the administrator can still name the disks
	for _, d := range devices {
		if d.Encrypted {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// forgetKeys closes the machine's encrypted disks, and deletes their keys. It makes those without data blank, because their
// cluster may no longer exist. It returns the devices that keep their data.
func (h diskHost) forgetKeys(ctx context.Context) (kept []string, err error) {
	files, err := os.ReadDir(h.keys)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	devices, err2 := h.sys.Devices()
	t, err3 := readFstab(h.fstab)
	if err := errors.Join(err, err2, err3); err != nil {
		return nil, err
	}
	for _, device := range devices {
		d, uuid := h.encryptedDisk(device.Path)
		if d.Number != device.Number || !slices.ContainsFunc(files, func(f fs.DirEntry) bool { return f.Name() == uuid }) {
			continue
		}
		if h.read(ctx, d.Path, true, checkNoFiles) != nil {
			kept = append(kept, d.Path)
		} else if err := wipe(ctx, d); err != nil {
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
	return kept, h.setPendingKey(nil)
}

// forgetDisk undoes whichever of its steps Apply has taken to mount an encrypted disk. The key file goes last, so that an
// interrupted reset finds the disk again.
func (h diskHost) forgetDisk(ctx context.Context, t fstab, uuid string) error {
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
	if line, listed := t.of(uuid); listed {
		if err := h.dropFromFstab(line.point); err != nil {
			return err
		}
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
