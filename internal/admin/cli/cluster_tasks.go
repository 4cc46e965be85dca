package cli

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// taskOut is a long-running task in JSON.
type taskOut struct {
	Kind            string `json:"kind"`
	Subject         string `json:"subject"`
	Done            uint64 `json:"done"`
	Total           uint64 `json:"total"`
	StartedUnixMs   int64  `json:"started_unix_ms"`
	Error           string `json:"error"`
	FromChunkserver uint64 `json:"from_chunkserver"`
	ToChunkserver   uint64 `json:"to_chunkserver"`
	// Transfer is null unless the task copies many replicas.
	Transfer *transferOut `json:"transfer"`

	progress adminapi.Progress
}

// transferOut is the progress of a task that copies many replicas, in JSON. See metav1.Transfer for the fields.
type transferOut struct {
	DoneBytes         uint64 `json:"done_bytes"`
	TotalBytes        uint64 `json:"total_bytes"`
	BytesPerSecond    uint64 `json:"bytes_per_second"`
	SecondsLeft       uint64 `json:"seconds_left"`
	ReplicasLeft      uint32 `json:"replicas_left"`
	ReplicasEstimated uint32 `json:"replicas_estimated"`
}

var collectTasks = converter[[]*metav1.Task, []taskOut]()

func (o *taskOut) derive(from proto.Message) {
	o.progress = adminapi.NewProgress(from.(*metav1.Task), time.Now())
}

// clusterTasks returns the command "cluster tasks".
func clusterTasks() *cobra.Command {
	c := newCommand("tasks", "Show the progress of rebuilds, rebalancing and other tasks", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Admin.ListTasks(ctx, &metav1.ListTasksRequest{})
			if err != nil {
				return err
			}
			out := collectTasks(r.GetTasks())
			return inv.Print(out, func(w io.Writer) {
				writeRow(w, "KIND", "SUBJECT", "DONE", "RATE", "TIME LEFT", "ERROR")
				for _, t := range out {
					p := t.progress
					writeRow(w, t.Kind, p.Title, p.Amount, p.Rate, p.Left, format.OrDash(t.Error))
				}
			})
		})
	c.Long = c.Short + `.

A rebuild, a change of the replica count ("replicas"), a drain and a rebalance
are one task each. The replicas that they are copying now follow as tasks of the
kind "move". In a catch-up, replicas get the writes that they have missed, as
after a reboot. Other tasks are scrubs, clones, rollbacks,
flattens, imports and moves of volumes ("volume-move").`
	c.Example = "  ashlar cluster tasks"
	return c
}
