package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

const (
	// workTimeout allows for a metaserver failover.
	workTimeout = time.Minute
)

// baseOut is the base of a volume in JSON.
type baseOut struct {
	Snapshot string `json:"snapshot" from:"Name"`
	VolumeID uint64 `json:"volume_id"`
	Cut      uint64 `json:"cut"`
	Deleted  bool   `json:"deleted"`
	Depth    uint32 `json:"depth"`
}

func (b *baseOut) String() string {
	text := b.Snapshot
	if b.Deleted {
		text += " (deleted; its data is kept until the volume is flattened)"
	}
	if b.Depth > 1 {
		text += fmt.Sprintf(", depth %d", b.Depth)
	}
	return text
}

// workOut is the operation in progress on a volume, in JSON.
type workOut struct {
	Kind          string `json:"kind"`
	DoneBytes     uint64 `json:"done_bytes"`
	TotalBytes    uint64 `json:"total_bytes"`
	StartedUnixMs int64  `json:"started_unix_ms"`
	Error         string `json:"error"`
}

var newWorkOut = converter[*metav1.Work, *workOut]()

func (w *workOut) percent() uint64 {
	return uint64(100 * float64(w.DoneBytes) / float64(max(w.TotalBytes, 1)))
}

func (w *workOut) String() string {
	text := w.Kind + ", started " + format.Age(w.StartedUnixMs)
	switch w.Kind {
	case "restore":
		text += " (see ashlar backup jobs)"
	case "standby":
		text += " (see ashlar standby list)"
	}
	if w.TotalBytes > 0 {
		text += fmt.Sprintf(", at %s of %s (%d %%)", format.Size(w.DoneBytes), format.Size(w.TotalBytes), w.percent())
	}
	if w.Error != "" {
		text += "; blocked: " + w.Error
	}
	return text
}

// explainUnfinished notes that an operation may still be running if its call timed out or was cancelled. It returns
// err.
func (inv *invocation) explainUnfinished(err error, work, volume string) error {
	if code := status.Code(err); code == codes.DeadlineExceeded || code == codes.Canceled {
		inv.Err.Note("If the %s has started, it continues in the background: see ashlar volume show %s", work, volume)
	}
	return err
}

// warnDepth warns if a volume's snapshots can no longer be cloned.
func (inv *invocation) warnDepth(v *metav1.Volume) {
	if apistate.FlattenRequired(v) {
		inv.Err.Note("%s inherits through %d snapshots, so its own snapshots cannot be cloned. To allow that, run: ashlar volume flatten %[1]s",
			v.GetName(), v.GetBase().GetDepth())
	}
}

func volumeClone() *cobra.Command {
	var pairs []string
	var reserve func() *bool
	c := newCommand("clone VOLUME[,VOLUME...]@NAME NEW-NAME[,NEW-NAME...]", "Create writable clones of a snapshot", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			volumes, snapshot, err := parseSnapshotGroup(args[0])
			if err == nil {
				snapshot, err = inv.resolveSnapshot(ctx, snapshot, volumes...)
			}
			if err != nil {
				return err
			}
			names, err := parseVolumes(args[1])
			if err != nil {
				return err
			}
			if len(names) != len(volumes) {
				return fmt.Errorf("%s for %s: specify one for each, in the same order",
					format.Counted(len(names), "new name"), format.Counted(len(volumes), "snapshot"))
			}
			labels, err := parseLabels(pairs)
			if err != nil {
				return err
			}
			q := &metav1.CloneVolumesRequest{}
			for i, name := range names {
				q.Clones = append(q.Clones, &metav1.CloneVolumeRequest{Volume: volumes[i], Snapshot: snapshot, Name: name, Labels: labels, Reserve: reserve()})
			}
			if len(names) > 1 {
				return inv.cloneGroup(ctx, q)
			}
			v, err := inv.Admin.CloneVolume(ctx, q.GetClones()[0])
			if err != nil {
				return inv.explainUnfinished(err, "clone", names[0])
			}
			inv.warnDepth(v)
			inv.warnLost(v)
			return inv.printVolume(v)
		})
	c.Long = c.Short + `.

The clone is available immediately, and no data is copied. It has its own
identity and uses space only for its changes. The snapshot and its volume can be
deleted: their data is kept for the clone. It inherits no labels. The snapshots
of several volumes are cloned together, or not at all.

The first clone in a cluster finishes a pending upgrade.`
	c.Example = "  ashlar volume clone golden@v1 vm-1\n  ashlar volume clone db,db-log@monday test,test-log"
	labelFlag(c, &pairs)
	reserve = reserveFlag(c)
	setDefaultTimeout(c, workTimeout)
	return c
}

func (inv *invocation) cloneGroup(ctx context.Context, q *metav1.CloneVolumesRequest) error {
	r, err := inv.Admin.CloneVolumes(ctx, q)
	if err != nil {
		return inv.explainUnfinished(err, "clone", q.GetClones()[0].GetName())
	}
	inv.warnChanged(r)
	return inv.Print(newVolumesOut(r.GetVolumes()), func(w io.Writer) {
		for _, v := range r.GetVolumes() {
			writeRow(w, fmt.Sprintf("volume %s cloned from %s (%s)", v.GetName(), v.GetBase().GetName(), format.Size(v.GetSize())))
		}
	})
}

func volumeFlatten() *cobra.Command {
	q := &metav1.FlattenVolumeRequest{}
	wait := false
	c := newCommand("flatten VOLUME", "Make a volume independent of its base snapshot", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Name = args[0]
			v, err := callWithTimeout(ctx, inv, inv.Admin.FlattenVolume, q)
			if err != nil {
				return inv.explainUnfinished(err, "flatten", q.GetName())
			}
			if wait && v.GetWork().GetKind() == "flatten" {
				if v, err = inv.awaitFlatten(ctx, v.GetName()); err != nil {
					return err
				}
			}
			return inv.Print(newVolumeOut(v), func(w io.Writer) {
				switch {
				case v.GetWork() != nil:
					writeRow(w, fmt.Sprintf("volume %s is being flattened: see ashlar volume show %[1]s, or use --wait", v.GetName()))
				case v.GetBase() != nil:
					writeRow(w, fmt.Sprintf("the flatten of volume %s is cancelled; it still inherits from %s", v.GetName(), v.GetBase().GetName()))
				default:
					writeRow(w, fmt.Sprintf("volume %s has all its data itself", v.GetName()))
				}
			})
		})
	c.Long = c.Short + `.

The data that a clone or a rolled-back volume inherits is copied into it in the
background, while I/O continues. Afterwards the volume no longer depends on its
base, but its earlier snapshots still do.`
	c.Example = "  ashlar volume flatten vm-1 --wait"
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion and show progress")
	c.Flags().BoolVar(&q.Cancel, "cancel", false, "cancel the flatten, keeping the data copied so far")
	markLongRunning(c)
	return c
}

// awaitFlatten waits for a flatten to finish and prints its progress.
func (inv *invocation) awaitFlatten(ctx context.Context, name string) (v *metav1.Volume, err error) {
	w := work{Name: "the flatten of volume " + name, Resume: inv.sameCommand(), Cancel: "ashlar volume flatten " + action.Quote(name) + " --cancel"}
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		v, err = inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
		switch {
		case err != nil:
			return progress{}, err
		case v.GetWork().GetKind() == "flatten":
			return progress{Text: fmt.Sprint(newWorkOut(v.GetWork()))}, nil
		case v.GetBase() != nil:
			return progress{}, fmt.Errorf("the flatten of volume %s was cancelled, or stopped by a rollback", name)
		}
		return progress{Done: true}, nil
	})
	return v, err
}
