package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

func metadataCommand() *cobra.Command {
	c := newGroup("metadata", "Back up the cluster's metadata and keys", metadataBackup(), metadataRecoveryKey(), metadataRestoreDiskKey(),
		replacedByRecover(metadataRestore()), replacedByRecover(metadataRecover()))
	c.Long = c.Short + `.

The metadata lists the volumes, snapshots, targets and users. It is stored in
etcd. For the data of volumes, see "ashlar backup". If the metadata is lost, run
"ashlar recover".`
	return c
}

// replacedByRecover hides a command that only released scripts call.
func replacedByRecover(c *cobra.Command) *cobra.Command {
	c.Long += "\n\n\"ashlar recover\" has replaced this command."
	c.Hidden = true
	return c
}

// earlierName turns a subcommand of metadata into the hidden subcommand of cluster that released scripts call.
func earlierName(name string, c *cobra.Command) *cobra.Command {
	current := c.Name()
	c.Long += fmt.Sprintf("\n\nThis is the earlier name of \"ashlar metadata %s\".", current)
	c.Use = name + strings.TrimPrefix(c.Use, current)
	c.Hidden = true
	return c
}
