package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// volumeMoveOut is a move of a volume in JSON. See metav1.VolumeMove for the fields.
type volumeMoveOut struct {
	ID              uint64 `json:"id"`
	State           string `json:"state" from:"-"`
	Pool            string `json:"pool"`
	Copysets        uint32 `json:"copysets"`
	Snapshots       uint32 `json:"snapshots"`
	DoneBytes       uint64 `json:"done_bytes"`
	TotalBytes      uint64 `json:"total_bytes"`
	StartedUnixMs   int64  `json:"started_unix_ms"`
	EndedUnixMs     int64  `json:"ended_unix_ms"`
	Error           string `json:"error"`
	Slowed          bool   `json:"slowed"`
	WaitsForGateway bool   `json:"waits_for_gateway"`
}

// moveResultOut is the result of "volume move" in JSON.
type moveResultOut struct {
	Volume   string         `json:"volume"`
	VolumeID uint64         `json:"volume_id"`
	Move     *volumeMoveOut `json:"move"`
}

var moveStates = map[metav1.MoveState]string{
	metav1.MoveState_MOVE_STATE_RUNNING:  "running",
	metav1.MoveState_MOVE_STATE_DONE:     "done",
	metav1.MoveState_MOVE_STATE_CANCELED: "canceled",
	metav1.MoveState_MOVE_STATE_FAILED:   "failed",
}

var newVolumeMoveOut = converter[*metav1.VolumeMove, *volumeMoveOut]()

func (o *volumeMoveOut) derive(from proto.Message) {
	m := from.(*metav1.VolumeMove)
	o.State = moveStates[m.GetState()]
	if m.GetId() == 0 {
		o.State = "planned"
	}
}

// moveProgress describes a running move.
func moveProgress(m *metav1.VolumeMove) string {
	done := min(m.GetDone(), m.GetTotal())
	text := fmt.Sprintf("copied %s of %s (%d %%)", format.SizeWithUnit(done), format.SizeWithUnit(m.GetTotal()), adminapi.MovePercent(m))
	if m.GetSlowed() {
		text += "; hosts are slowed, because they write faster than the move copies"
	}
	if m.GetError() != "" {
		text += "; waiting: " + m.GetError()
	}
	return text
}

// writeMove writes the fields of a volume's running or last move. m may be nil.
func writeMove(w io.Writer, m *metav1.VolumeMove) {
	ended := format.Age(m.GetEndedUnixMs())
	switch m.GetState() {
	case metav1.MoveState_MOVE_STATE_RUNNING:
		writeField(w, "Moving", fmt.Sprintf("to pool %s, started %s, %s", m.GetPool(), format.Age(m.GetStartedUnixMs()), moveProgress(m)))
	case metav1.MoveState_MOVE_STATE_DONE:
		writeField(w, "Last move", "finished "+ended)
	case metav1.MoveState_MOVE_STATE_CANCELED:
		writeField(w, "Last move", fmt.Sprintf("to pool %s, canceled %s", m.GetPool(), ended))
	case metav1.MoveState_MOVE_STATE_FAILED:
		writeField(w, "Last move", fmt.Sprintf("to pool %s, failed %s: %s", m.GetPool(), ended, m.GetError()))
	}
}

func volumeMove() *cobra.Command {
	q := &metav1.MoveVolumeRequest{}
	wait := false
	c := newCommand("move NAME", "Move a volume to another pool, or to other copysets in its pool", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Name = args[0]
			var r *metav1.MoveVolumeReply
			err := inv.askOrWarn(ctx, harm{Answer: q.GetName()}, func(ctx context.Context, confirmed bool) (err error) {
				q.Confirmed = &confirmed
				r, err = callWithTimeout(ctx, inv, inv.Admin.MoveVolume, q)
				return err
			})
			if err != nil && (q.GetDryRun() || q.GetCancel()) {
				return err
			}
			if err != nil {
				return inv.explainUnfinished(err, "move", q.GetName())
			}
			inv.noteSchedule(r.GetScheduleNote())
			if !wait {
				return inv.printMove(q.GetName(), r.GetVolumeId(), r.GetMove())
			}
			v, err := inv.awaitMove(ctx, q.GetName(), r)
			if err != nil {
				return err
			}
			return inv.printMove(v.GetName(), v.GetId(), v.GetMove())
		})
	c.Long = c.Short + `.

The volume and its snapshots are copied in the background, while I/O continues.
Hosts stay logged in, and their I/O pauses briefly at the end. If they write
faster than the move copies, they are slowed. The destination needs free space
for the whole copy. The old copy is deleted afterwards.

A move leaves the last 5 % of each disk to hosts: it is refused or given up
if a disk of the destination is fuller, or one of the volume's while hosts are
logged in. To leave a full pool, log the hosts out first. The move also waits
until the gateways are up and reach the destination. --wait gives up if that
takes longer than --timeout, and the move continues.

The volume keeps its name, identity, snapshots, bindings, reservations, limits
and schedule, and its next backup is incremental. If another default schedule
applies to it in the new pool, the command says so. A moved clone becomes
independent of its base. Clones of a moved volume stay where they are.

On a terminal, a move to a pool with fewer replicas asks for confirmation,
unless you specify --yes.

If the volume is already moving, the command shows that move, or waits for it.
The first move in a cluster finishes a pending upgrade.`
	c.Example = "  ashlar volume move vm-1 --pool fast --dry-run\n  ashlar volume move vm-1 --pool fast --wait\n  ashlar volume move vm-1 --cancel"
	c.Flags().StringVar(&q.Pool, "pool", "", "`NAME` of the destination pool (default: the volume's own)")
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion and show progress; Ctrl-C does not cancel the move")
	c.Flags().BoolVar(&q.Cancel, "cancel", false, "cancel the move, and free the data copied so far")
	c.Flags().BoolVar(&q.DryRun, "dry-run", false, "only check the move, and print how much it would copy")
	c.MarkFlagsMutuallyExclusive("wait", "cancel", "dry-run")
	c.MarkFlagsMutuallyExclusive("pool", "cancel")
	markLongRunning(c)
	return c
}

// printMove prints the result of "volume move".
func (inv *invocation) printMove(name string, id uint64, m *metav1.VolumeMove) error {
	return inv.Print(moveResultOut{name, id, newVolumeMoveOut(m)}, func(w io.Writer) {
		switch {
		case m.GetId() == 0:
			writeRow(w, fmt.Sprintf("a move of volume %s would copy %s", name, adminapi.MovePlan(m)))
		case adminapi.Moving(m):
			writeRow(w, movingText(name, m))
			writeRow(w, "To follow it: "+inv.commandLine("ashlar volume show "+action.Quote(name)))
		case m.GetState() == metav1.MoveState_MOVE_STATE_DONE:
			writeRow(w, fmt.Sprintf("volume %s has moved to pool %s", name, m.GetPool()))
		default:
			writeRow(w, fmt.Sprintf("the move of volume %s is canceled, and the volume is unchanged", name))
		}
	})
}

func movingText(name string, m *metav1.VolumeMove) string {
	return fmt.Sprintf("moving volume %s: copying %s", name, adminapi.MovePlan(m))
}

// awaitMove waits for a move to finish and prints its progress. It returns the moved volume. A gateway may need a repair,
// so the wait for one counts as a step, which --timeout limits.
func (inv *invocation) awaitMove(ctx context.Context, name string, started *metav1.MoveVolumeReply) (v *metav1.Volume, err error) {
	w := work{
		Name:   "the move of volume " + name,
		Resume: "ashlar volume show " + action.Quote(name), // the same command would start another move once this one has ended
		Cancel: "ashlar volume move " + action.Quote(name) + " --cancel",
	}
	inv.Err.Note("%s", movingText(name, started.GetMove()))
	unblocked := time.Now()
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		v, err = inv.findMovingVolume(ctx, name, started.GetVolumeId())
		if err != nil {
			return progress{}, err
		}
		name = v.GetName()

		now, err := inv.moveState(v, started.GetMove().GetId())
		switch {
		case err != nil || !v.GetMove().GetWaitsForGateway():
			unblocked = time.Now()
		case time.Since(unblocked) >= inv.Timeout:
			err = inv.stoppedWaiting(w, now, context.DeadlineExceeded)
		}
		return now, err
	})
	return v, err
}

// findMovingVolume returns the volume with an id, even if it no longer has that name.
func (inv *invocation) findMovingVolume(ctx context.Context, name string, id uint64) (*metav1.Volume, error) {
	wanted := func(v *metav1.Volume) bool {
		return v.GetId() == id && v.GetState() != metav1.VolumeState_VOLUME_STATE_DELETING
	}
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, err
	}
	if wanted(v) {
		return v, nil
	}
	r, err := inv.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(r.GetVolumes(), wanted)
	if at < 0 {
		return nil, fmt.Errorf("volume %s was deleted, which has ended its move", name)
	}
	return r.GetVolumes()[at], nil
}

// moveState returns the progress of the volume's move with an id, or an error if that has ended without success.
func (inv *invocation) moveState(v *metav1.Volume, id uint64) (progress, error) {
	m := v.GetMove()
	name := action.Quote(v.GetName())
	again := "The volume is unchanged. To start again: " + inv.commandLine("ashlar volume move "+name+" --pool "+action.Quote(m.GetPool()))
	switch {
	case m.GetId() != id:
		return progress{}, fmt.Errorf("the result of the move is not known, because another move has started or the metadata was restored: see %s",
			inv.commandLine("ashlar volume show "+name))
	case adminapi.Moving(m):
		return progress{Text: moveProgress(m)}, nil
	case m.GetState() == metav1.MoveState_MOVE_STATE_DONE:
		return progress{Done: true}, nil
	case m.GetState() == metav1.MoveState_MOVE_STATE_CANCELED:
		return progress{}, fmt.Errorf("the move of volume %s was canceled.\n%s", v.GetName(), again)
	}
	return progress{}, fmt.Errorf("the move of volume %s has failed: %s\n%s", v.GetName(), m.GetError(), again)
}
