package cli

import "github.com/ashlar-storage/ashlar/internal/backup/worker/transfer"

// newTransfer returns the client for the export of a snapshot, or with cut 0 for an import.
func (inv *invocation) newTransfer(volume, cut uint64) *transfer.Client {
	o := transfer.ClientOptions{Admin: inv.Admin, Identity: inv.Identity, Volume: volume, Cut: cut, Timeout: inv.Timeout}
	o.Fallback = func(reason string) {
		inv.Err.Note("The data passes through the metaserver, which is slower: %s", reason)
	}
	if inv.Console {
		o.NoWorkers = "workers cannot be reached through a console"
	}
	return transfer.NewClient(o)
}
