package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
)

// recoveryKeyOut describes a recovery key file in JSON.
type recoveryKeyOut struct {
	File      string `json:"file"`
	ClusterID string `json:"cluster_id"`
}

func metadataRecoveryKey() *cobra.Command {
	force := false
	verify := false
	c := newCommand("recovery-key FILE", "Write the cluster's recovery key to a file", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if verify {
				return inv.verifyRecoveryKey(ctx, args[0])
			}
			return inv.writeRecoveryKey(ctx, args[0], force)
		})
	c.Long = c.Short + `.

The key decrypts the secrets in the metadata: the certificate authority, CHAP
secrets, passwords, and the credentials of repositories and notifications. If
all system disks are lost, "ashlar recover" brings the volumes back
without it, but not those secrets. Encrypted disks cannot be recovered without
it, so write the file again after you have encrypted the first disk.

Keep the file outside the cluster, and keep it secret. Only an admin can write
it, and the audit log shows that. If FILE is -, the key is written to stdout.

The key counts as saved only after --verify, which reads FILE, or stdin for -,
and fails unless it has the current keys. Verify the copy that you keep outside
the cluster: if the disk key was replaced, the encrypted disks then drop the old
key, and earlier files no longer open them. A file in /etc/ashlar is refused.`
	c.Example = "  ashlar metadata recovery-key recovery.key\n  ashlar metadata recovery-key --verify /mnt/usb/recovery.key"
	c.Flags().BoolVar(&force, "force", false, "overwrite FILE if it exists")
	c.Flags().BoolVar(&verify, "verify", false, "do not write FILE, but check that it has the current keys")
	c.MarkFlagsMutuallyExclusive("force", "verify")
	return c
}

func (inv *invocation) writeRecoveryKey(ctx context.Context, name string, force bool) error {
	info, err := os.Stat(name)
	exists := name != "-" && err == nil
	if exists && (!force || !info.Mode().IsRegular()) {
		return fmt.Errorf("%s already exists: choose another name, or use --force to overwrite a regular file", name)
	}
	reply, err := inv.Trust.ExportRecoveryKey(ctx, &metav1.ExportRecoveryKeyRequest{Confirms: true})
	switch {
	case err != nil:
		return err
	case reply.GetDiskKeyMissing() && exists:
		return fmt.Errorf("the cluster has lost the key of its encrypted disks, and %s may have the only copy: "+
			"run ashlar metadata restore-disk-key with that file first, or choose another name", name)
	case reply.GetDiskKeyMissing():
		inv.Err.Note("The cluster has lost the key of its encrypted disks, so this file does not open them. Keep your earlier file too.")
	}
	if name == "-" {
		inv.Err.Note("The key counts as saved when you have checked your copy: %s", inv.verifyCommand("FILE"))
		_, err = io.WriteString(inv.Out, reply.GetSecret())
		return err
	}
	key, err := storeRecoveryKey(ctx, name, reply.GetSecret())
	if err != nil {
		return err
	}
	if besideConfiguration(name) {
		inv.Err.Note("%s", copyRecoveryKey+inv.verifyCommand("FILE"))
		return inv.printRecoveryKey(name, key)
	}
	inv.Err.Note("Keep this file outside the cluster, and keep it secret. If it is not there yet, copy it, and name the copy in the next step.")
	if len(key.Disk) > 1 {
		inv.Err.Note("After that step, files from before the disk key was replaced no longer open the encrypted disks.")
	}
	inv.Err.Note("The key counts as saved when you have checked the file: %s", inv.verifyCommand(name))
	return inv.printRecoveryKey(name, key)
}

// verifyCommand returns the command that checks a recovery key file at the same cluster.
func (inv *invocation) verifyCommand(name string) string {
	if strings.HasPrefix(name, "-") { // it would be a flag
		name = "./" + name
	}
	return inv.commandLine("ashlar metadata recovery-key --verify " + action.QuoteUnless(name, "/._-"))
}

// storeRecoveryKey writes the file, and returns what it then reads from it.
func storeRecoveryKey(ctx context.Context, name, text string) (recoverykey.Key, error) {
	key, err := recoverykey.Parse([]byte(text))
	if err != nil {
		return key, fmt.Errorf("cannot use the cluster's recovery key: %w", err)
	}
	old, _ := readRecoveryKey(ctx, name) // usually there is none
	if old.Cluster == key.Cluster && slices.ContainsFunc(old.Disk, func(k []byte) bool { return !key.Disk.Has(k) }) {
		return key, fmt.Errorf("%s has a disk key that the cluster lacks, and may be the only copy: "+
			"run ashlar metadata restore-disk-key with that file first, or choose another name", name)
	}
	if err := atomicfile.Write(name, []byte(text), 0o600); err != nil {
		return key, err
	}
	stored, err := readRecoveryKey(ctx, name)
	if err != nil {
		return key, fmt.Errorf("cannot read %s back: %w. Write the file to another place", name, err)
	}
	if !bytes.Equal(stored.Sum(), key.Sum()) {
		return key, fmt.Errorf("%s does not have the keys that were written to it: write the file to another place", name)
	}
	return stored, nil
}

const copyRecoveryKey = "A file in /etc/ashlar is lost with the system disk, so it does not count as saved. " +
	"Copy it to a place outside the cluster, and check that copy: "

// besideConfiguration reports whether a file is in the directory in which setup leaves its copy.
func besideConfiguration(name string) bool {
	path, err := filepath.Abs(name)
	return name != "-" && err == nil && blockdev.Within(blockdev.Resolve(path), blockdev.Resolve(filepath.Dir(machine.DefaultFile)))
}

func (inv *invocation) verifyRecoveryKey(ctx context.Context, name string) error {
	if besideConfiguration(name) {
		return errors.New(copyRecoveryKey + inv.verifyCommand("FILE"))
	}
	key, err := readRecoveryKey(ctx, name)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w", name, err)
	}
	_, err = inv.Trust.ConfirmRecoveryKey(ctx, &metav1.ConfirmRecoveryKeyRequest{Sum: key.Sum()})
	if err != nil {
		return err
	}
	inv.Err.Note("The file has the cluster's current keys.")
	return inv.printRecoveryKey(name, key)
}

func (inv *invocation) printRecoveryKey(name string, key recoverykey.Key) error {
	o := recoveryKeyOut{File: name, ClusterID: hex.EncodeToString(key.Cluster[:])}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "File", o.File)
		writeField(w, "Cluster", o.ClusterID)
	})
}
