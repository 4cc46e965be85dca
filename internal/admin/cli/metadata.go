package cli

import (
	"github.com/spf13/cobra"
)

func metadataCommand() *cobra.Command {
	c := newGroup("metadata", "Back up the cluster's metadata and keys", metadataBackup(), metadataRecoveryKey(), metadataRestoreDiskKey())
	c.Long = c.Short + `.

The metadata lists the volumes, snapshots, targets and users. It is stored in
etcd. For the data of volumes, see "ashlar backup". If the metadata is lost, run
"ashlar recover".`
	return c
}
