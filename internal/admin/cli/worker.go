package cli

import (
	"context"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// workerOut is a worker in JSON.
type workerOut struct {
	Name    string   `json:"name"`
	Machine string   `json:"machine"`
	Address string   `json:"address"`
	Version string   `json:"version"`
	Up      bool     `json:"up"`
	Jobs    []uint64 `json:"jobs"`
	// Stalled has the repositories that do not respond to the worker.
	Stalled []string `json:"stalled"`
	// Missing has the repositories that the worker does not find in their directories.
	Missing []string `json:"missing"`
}

var newWorkersOut = converter[[]*metav1.Worker, []workerOut]()

func (o *workerOut) state() string {
	switch {
	case !o.Up:
		return "down"
	case len(o.Stalled) > 0:
		return "stalled (" + format.List(o.Stalled) + ")"
	case len(o.Missing) > 0:
		return "up (lacks " + format.List(o.Missing) + ")"
	}
	return "up"
}

func workerCommand() *cobra.Command { return newGroup("worker", "Show backup workers", workerList()) }

func workerList() *cobra.Command {
	c := newCommand("list", "List workers", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListWorkers(ctx, &metav1.ListWorkersRequest{})
		if err != nil {
			return err
		}
		out := newWorkersOut(r.GetWorkers())
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "STATE", "MACHINE", "ADDRESS", "VERSION", "JOBS")
			for _, o := range out {
				jobs := collect(o.Jobs, func(id uint64) string { return strconv.FormatUint(id, 10) })
				writeRow(w, o.Name, o.state(), format.OrDash(o.Machine), format.OrDash(o.Address), format.OrDash(o.Version), format.List(jobs))
			}
		})
	})
	c.Long = c.Short + `.

Workers transfer the data of backups, restores, exports and imports. See
"ashlar backup jobs" for their jobs. A worker is stalled while the directory
of the named repository has not responded to it for 30 s. It lacks a repository
whose directory is not mounted on its machine.`
	return c
}
