package cli

import (
	"context"
	"io"
	"sync"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/admin/site"
)

// configOut is a site file in JSON.
type configOut struct {
	YAML string `json:"yaml"`
}

func configCommand() *cobra.Command {
	return newGroup("config", "Print the cluster's configuration as a site file", configShow())
}

func configShow() *cobra.Command {
	c := newCommand("show", "Print the cluster's configuration, for ashlar apply", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		text, err := site.Show(ctx, inv.siteCluster())
		if err != nil {
			return err
		}
		return inv.Print(configOut{text}, func(w io.Writer) { _, _ = io.WriteString(w, text) })
	})
	c.Long = c.Short + `.

The file has the pools, repositories, users, volumes, host groups, schedules,
notification channels and settings. In place of each secret it names a file
below secrets/, which is read only if the object has to be created.

It omits bindings, standbys, and the volumes that a platform's driver manages.
It is no backup: it has no data, and no identities of volumes or targets.`
	c.Example = "  ashlar config show >site.yaml"
	markLongRunning(c)
	return c
}

// siteCluster returns the invocation's cluster. It reports each pending gateway and copyset once.
func (inv *invocation) siteCluster() *site.Cluster {
	gateways, copysets := map[string]bool{}, map[uint64]bool{}
	var mu sync.Mutex
	return &site.Cluster{
		Admin: inv.Admin, Trust: inv.Trust, Timeout: inv.Timeout, Note: inv.Err.Note,
		Pending: func(g []string, c []uint64) {
			mu.Lock()
			defer mu.Unlock()
			inv.warnPendingRevocation(unseen(gateways, g), unseen(copysets, c))
		},
	}
}

// unseen returns the items that are not in seen, and adds them.
func unseen[T comparable](seen map[T]bool, items []T) (out []T) {
	for _, item := range items {
		if !seen[item] {
			seen[item] = true
			out = append(out, item)
		}
	}
	return out
}
