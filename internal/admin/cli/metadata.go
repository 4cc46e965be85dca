package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

func metadataCommand() *cobra.Command {
	c := newGroup("metadata", "Back up, restore and recover the cluster's metadata", metadataBackup(), metadataRestore(), metadataRecover(),
		metadataRecoveryKey(), metadataRestoreDiskKey())
	c.Long = c.Short + `.

The metadata lists the volumes, snapshots, targets and users. It is stored in
etcd. For the data of volumes, see "ashlar backup".

Three commands also work under their earlier names: "ashlar cluster backup",
"ashlar cluster restore" and "ashlar cluster recover-etcd".`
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
