package cli

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// diskKeyOut is the result of "metadata restore-disk-key" in JSON.
type diskKeyOut struct {
	// Restored is false if the cluster had the key already.
	Restored bool `json:"restored"`
}

func metadataRestoreDiskKey() *cobra.Command {
	c := newCommand("restore-disk-key FILE", "Restore the key of the encrypted disks from a recovery key file", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.restoreDiskKey(ctx, args[0])
		})
	c.Long = c.Short + `.

Use it if "ashlar status" reports that the cluster has lost that key. This
happens if the seal key is lost, or if a new metaserver restores metadata that
is older than the disk key. The cluster keeps the keys that it has. It refuses
a mistyped key: by the file's check line or, for an old file without one, by
comparing the key with those of the running machines' disks.

If the disk key was ever replaced, the restored key counts as saved only after
"ashlar metadata recovery-key --verify FILE".

Only an admin can run it. If FILE is -, the file is read from stdin.`
	c.Example = "  ashlar metadata restore-disk-key recovery.key"
	return c
}

func (inv *invocation) restoreDiskKey(ctx context.Context, name string) error {
	key, err := readRecoveryKey(ctx, name)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w", name, err)
	}
	if key.Disk == nil {
		return fmt.Errorf("%s has no disk key: use a recovery key file that was written after the cluster got its first encrypted disk", name)
	}
	reply, err := inv.Trust.CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{
		Secret: key.Disk[0], EarlierSecrets: key.Disk.Earlier(), ClusterId: key.Cluster[:], Verified: key.Checked,
	})
	if err != nil {
		return err
	}
	if reply.GetUnverified() {
		inv.Err.Note("The file has no check line, and no machine reports an encrypted disk, so the key could not be tested. Keep the file.")
	}
	text := "The cluster already has this disk key."
	if reply.GetCreated() {
		text = "Restored the disk key."
	}
	return inv.Print(diskKeyOut{Restored: reply.GetCreated()}, func(w io.Writer) { writeRow(w, text) })
}

// readRecoveryKey reads the named file, or stdin for "-".
func readRecoveryKey(ctx context.Context, name string) (key recoverykey.Key, err error) {
	if name == "-" {
		defer awaited.On(ctx, awaited.Named("the recovery key file on stdin"))()
	}
	text, err := readInput(name, os.Stdin, recoverykey.SizeMax)
	if err != nil {
		return key, err
	}
	return recoverykey.Parse(text)
}
