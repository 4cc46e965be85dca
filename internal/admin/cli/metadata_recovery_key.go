package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// recoveryKeyOut describes a recovery key file in JSON.
type recoveryKeyOut struct {
	File      string `json:"file"`
	ClusterID string `json:"cluster_id"`
}

func metadataRecoveryKey() *cobra.Command {
	force := false
	c := newCommand("recovery-key FILE", "Write the cluster's recovery key to a file", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.writeRecoveryKey(ctx, args[0], force)
		})
	c.Long = c.Short + `.

The key decrypts the secrets in the metadata: the certificate authority, CHAP
secrets, passwords, and the credentials of repositories and notifications. If
all system disks are lost, "ashlar recover" brings the volumes back
without it, but not those secrets. Encrypted disks cannot be recovered without
it, so write the file again after you have encrypted the first disk.

Keep the file outside the cluster, and keep it secret. Only an admin can write
it, and the audit log shows that. If FILE is -, the key is written to stdout.`
	c.Example = "  ashlar metadata recovery-key recovery.key"
	c.Flags().BoolVar(&force, "force", false, "overwrite FILE if it exists")
	return c
}

func (inv *invocation) writeRecoveryKey(ctx context.Context, name string, force bool) error {
	info, err := os.Stat(name)
	exists := name != "-" && err == nil
	if exists && (!force || !info.Mode().IsRegular()) {
		return fmt.Errorf("%s already exists: choose another name, or use --force to overwrite a regular file", name)
	}
	reply, err := inv.Trust.ExportRecoveryKey(ctx, &metav1.ExportRecoveryKeyRequest{})
	switch {
	case status.Code(err) == codes.Unimplemented:
		return errors.New("the active metaserver runs an earlier release: upgrade the cluster, or keep a copy of /var/lib/ashlar/identity/seal.key, which works too")
	case err != nil:
		return err
	case reply.GetDiskKeyMissing() && exists:
		return fmt.Errorf("the cluster has lost the key of its encrypted disks, and %s may have the only copy: "+
			"run ashlar metadata restore-disk-key with that file first, or choose another name", name)
	case reply.GetDiskKeyMissing():
		inv.Err.Note("The cluster has lost the key of its encrypted disks, so this file does not open them. Keep your earlier file too.")
	}
	if name == "-" {
		_, err = io.WriteString(inv.Out, reply.GetSecret())
		return err
	}
	if err := atomicfile.Write(name, []byte(reply.GetSecret()), 0o600); err != nil {
		return err
	}
	inv.Err.Note("Keep this file outside the cluster, and keep it secret.")
	o := recoveryKeyOut{File: name, ClusterID: hex.EncodeToString(reply.GetClusterId())}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "File", o.File)
		writeField(w, "Cluster", o.ClusterID)
	})
}
