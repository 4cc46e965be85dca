package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/imagefile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// volumeOut is a volume in JSON.
type volumeOut struct {
	ID               uint64            `json:"id"`
	Name             string            `json:"name"`
	State            string            `json:"state" from:"-"`
	SizeBytes        uint64            `json:"size_bytes"`
	AllocatedBytes   uint64            `json:"allocated_bytes"`
	Reserved         bool              `json:"reserved,omitempty"`
	Snapshots        uint32            `json:"snapshots"`
	SnapshotBytes    uint64            `json:"snapshot_bytes"`
	LogicalBlock     uint32            `json:"logical_block_bytes"`
	ChunkSizeBytes   uint32            `json:"chunk_size_bytes"`
	StripeUnitBytes  uint32            `json:"stripe_unit_bytes"`
	StripeCount      uint32            `json:"stripe_count"`
	NAA              string            `json:"naa" from:"-"`
	Serial           string            `json:"serial"`
	AccessGeneration uint64            `json:"access_generation"`
	CreatedUnixMs    int64             `json:"created_unix_ms"`
	MappedTo         []string          `json:"mapped_to"`
	Bindings         []bindingOut      `json:"bindings,omitempty"`
	Stalled          string            `json:"stalled"`
	Sanitize         string            `json:"sanitize,omitempty" from:"-"`
	Ranges           []rangeOut        `json:"ranges"`
	Attachments      []attachmentOut   `json:"attachments"`
	Labels           map[string]string `json:"labels,omitempty"`
	// Base and Work are null if there is none. BeforeRollback names the snapshot that the last rollback took.
	Base           *baseOut `json:"base"`
	Work           *workOut `json:"work"`
	BeforeRollback string   `json:"before_rollback,omitempty"`
	// Limit is null for a volume with no I/O limit and the default weight. Limited is the fraction of the time in which the
	// limit was reached. It is set only when one volume with a limit is shown.
	Limit   *limitOut `json:"limit"`
	Limited *float64  `json:"limited,omitempty" from:"-"`
	// Reconciling and DataEndBytes are set only after a metadata restore.
	Reconciling  bool   `json:"reconciling,omitempty"`
	DataEndBytes uint64 `json:"data_end_bytes,omitempty"`
	// Lost is set while the volume has blocks that were lost in a salvage.
	Lost *lostOut `json:"lost,omitempty"`
	// AllocatedUnknown means that copysets have not reported, so AllocatedBytes and SnapshotBytes may be too low.
	AllocatedUnknown bool `json:"allocated_unknown,omitempty"`
	// OneCopySinceUnixMs is set while only one of two replicas is current.
	OneCopySinceUnixMs int64 `json:"one_copy_since_unix_ms,omitempty"`
	// Withheld is set after a salvage, until the volume is accepted.
	Withheld bool `json:"withheld,omitempty"`
	// PendingGateways is set only after a change that some gateways have not confirmed.
	PendingGateways []string `json:"pending_gateways,omitempty"`
	// DeletedUnixMs and UntilUnixMs are set for a volume in the trash.
	DeletedUnixMs int64 `json:"deleted_unix_ms,omitempty"`
	UntilUnixMs   int64 `json:"until_unix_ms,omitempty"`
	// Backups has an entry for each repository with a backup or a backup schedule of the volume.
	Backups []backupStatusOut `json:"backups,omitempty"`
	// BackupGap is set if the cluster has a repository, but no schedule backs up the volume.
	BackupGap *backupGapOut `json:"backup_gap,omitempty"`
	// Reservation is set when one volume is shown, if a host is registered with it or has reserved it.
	Reservation *reservationOut `json:"reservation,omitempty"`
	// Pool is empty if the metaserver is too old to report it.
	Pool string `json:"pool,omitempty"`
	// Move is the move in progress, or else the last one.
	Move *volumeMoveOut `json:"move,omitempty"`
	// CopyID is the id under which the copysets store a volume that has moved.
	CopyID uint64 `json:"copy_id,omitempty"`
	// Fill is set while the volume is being filled from a source.
	Fill *fillOut `json:"fill,omitempty"`
	// Identity is set if hosts see the identity of a LUN of another SAN, in place of NAA and Serial.
	Identity *identityOut `json:"identity,omitempty"`
	// Schedule is set by "volume show" if one applies. It has a selector if it is a default schedule.
	Schedule *scheduleOut `json:"schedule,omitempty" from:"-"`

	move         *metav1.VolumeMove
	scheduleText string
}

type rangeOut struct {
	FirstChunk uint32   `json:"first_chunk" from:"First"`
	Chunks     uint32   `json:"chunks"`
	Copysets   []uint64 `json:"copysets"`
}

type attachmentOut struct {
	Initiator   string `json:"initiator"`
	InitiatorID uint64 `json:"initiator_id"`
	Epoch       uint64 `json:"epoch"`
	Gateway     string `json:"gateway"`
	SinceUnixMs int64  `json:"since_unix_ms"`
	Moves       uint32 `json:"moves"`
	Host        string `json:"host,omitempty"`
}

// volumeStates has the words for the states of a volume that is not active.
var volumeStates = map[metav1.VolumeState]string{
	metav1.VolumeState_VOLUME_STATE_DELETING:     "deleting",
	metav1.VolumeState_VOLUME_STATE_DOUBTED:      "to be accepted",
	metav1.VolumeState_VOLUME_STATE_DELETED:      "deleted",
	metav1.VolumeState_VOLUME_STATE_PREPARING:    "preparing",
	metav1.VolumeState_VOLUME_STATE_ROLLING_BACK: "rolling back",
	metav1.VolumeState_VOLUME_STATE_RECONCILING:  "reconciling",
}

var newVolumeOut = converter[*metav1.Volume, volumeOut]()

func (o *volumeOut) derive(from proto.Message) {
	v := from.(*metav1.Volume)
	o.State = cmp.Or(volumeStates[v.GetState()], "active")
	o.NAA = hex.EncodeToString(v.GetNaa())
	o.Sanitize = sanitizeText(v)
	o.move = v.GetMove()
}

// sizeText returns the volume's size, and whether that is reserved.
func (o *volumeOut) sizeText() string {
	if o.Reserved {
		return format.Size(o.SizeBytes) + ", reserved"
	}
	return format.Size(o.SizeBytes)
}

// sanitizeText describes a SANITIZE that the previous release has left unfinished, or returns "".
func sanitizeText(v *metav1.Volume) string {
	if v.GetSanitize() == nil {
		return ""
	}
	return "unfinished, and the data is not erased. To let hosts use the volume as it is: ashlar volume accept " + v.GetName()
}

func volumeCommand() *cobra.Command {
	return newGroup("volume", "Manage volumes, snapshots and clones",
		volumeCreate(), volumeList(), volumeShow(), volumeStats(), volumeSet(), volumeResize(), volumeRename(), volumeAccept(), volumeDelete(),
		volumeUndelete(), volumePurge(), volumeBind(), volumeUnbind(), volumeLimit(), volumeLabel(), volumeClone(), volumeRollback(),
		volumeFlatten(), volumeMove(), volumeScan(), volumeFill(), snapshotCommand(), reservationCommand(), volumeDiff(), volumeExport())
}

// smallVolumeSize is the size below which a new volume is probably a mistake: no file system is that small.
const smallVolumeSize = 1 << 20

func volumeCreate() *cobra.Command {
	var bytes, chunk, stripe sizeFlag
	block := sizeFlag(512)
	q := &metav1.CreateVolumeRequest{}
	var image imagefile.Options
	var lun lunFlags
	var pairs []string
	var reserve func() *bool
	var c *cobra.Command
	c = newCommand("create NAME --size SIZE", "Create an empty volume, or import a disk image or a LUN", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			const most = 1<<32 - 1
			if chunk > most || stripe > most || block > most {
				return errors.New("--chunk-size and --stripe-unit: at most 256MiB; --block-size: 512 or 4096")
			}
			q.Name = args[0]
			q.Size = uint64(bytes)
			q.ChunkSize = uint32(chunk)
			q.StripeUnit = uint32(stripe)
			q.LogicalBlock = uint32(block)
			q.Reserve = reserve()
			if q.Labels, err = parseLabels(pairs); err != nil {
				return err
			}
			if isSANURL(image.From) {
				return inv.createFromLUNs(ctx, q, image.From, lun)
			}
			if err := inv.refuseFlags("requires --from iscsi://...", "chap-file", "keep-identity", "no-reservation"); err != nil {
				return err
			}
			var v *metav1.Volume
			image.Stdin = c.InOrStdin()
			switch {
			case image.From != "":
				v, err = inv.importVolume(ctx, q, image, c.Flags())
			case image.Format != "" || image.SHA256 != nil:
				err = errors.New("--format and --sha256 describe an image and require --from")
			default:
				v, err = callWithTimeout(ctx, inv, inv.Admin.CreateVolume, q)
			}
			if err != nil {
				return err
			}
			if q.GetSize() < smallVolumeSize && image.From == "" {
				inv.Err.Note("the volume is only %d bytes: a size without a unit (such as G) is in bytes", q.GetSize())
			}
			return inv.printVolume(v)
		})
	c.Long = c.Short + `.

Volumes are thin by default: they use space only for the data written to them.
With --reserve, the disks keep space for the whole volume, so that its writes
never fail for lack of space.

With --from, the volume is imported from a disk image, and --size defaults to
the size of the image.

With --from iscsi://HOST[:PORT]/IQN/LUN, the volume takes over a LUN of another
SAN. Hosts can use it immediately, while it is filled from the LUN. Without
/LUN, each LUN of the target becomes a volume called NAME-LUN. First remove the
LUN from its hosts, and allow only the initiator name that "ashlar volume scan"
prints. The LUN is reserved, and never modified. The steps are in
docs/tasks/migrate-from-a-san.md.

` + chapFileHelp
	c.Example = "  ashlar volume create vm-1 --size 100G\n  ashlar volume create db --size 1T --reserve\n" +
		"  ashlar volume create golden --from debian.qcow2\n" +
		"  ashlar volume create db --from iscsi://old-san/iqn.2001-04.com.example:db/3 --keep-identity"
	c.Flags().Var(&bytes, "size", "volume size, such as 10G or 1.5TiB (binary units; a plain number is bytes)")
	c.Flags().Var(&block, "block-size", "logical block size, 512 or 4096")
	c.Flags().Var(&chunk, "chunk-size", "chunk size, a power of two (default 16MiB)")
	c.Flags().Var(&stripe, "stripe-unit", "contiguous bytes in one chunk before a stripe moves to the next (default: the chunk size)")
	c.Flags().Uint32Var(&q.StripeCount, "stripe-count", 1, "`NUMBER` of chunks in a stripe")
	c.Flags().StringVar(&q.Pool, "pool", "", "`NAME` of the chunkserver pool (default \"default\")")
	labelFlag(c, &pairs)
	reserve = reserveFlag(c)
	requireFlag(c, "size")
	name := c.Args
	c.Args = func(c *cobra.Command, args []string) error {
		if c.Flag("from").Changed { // the size defaults to the image's
			delete(c.Flag("size").Annotations, cobra.BashCompOneRequiredFlag)
		}
		return name(c, args)
	}
	importFlags(c, &image)
	lun.add(c)
	markLongRunning(c)
	setDefaultTimeout(c, callTimeout)
	return c
}

// printVolume prints one volume.
func (inv *invocation) printVolume(v *metav1.Volume) error {
	return inv.printVolumeOut(newVolumeOut(v))
}

func (inv *invocation) printVolumeOut(o volumeOut) error {
	inv.warnPendingGateways(o.PendingGateways)
	inv.warnIfAbandoned(o.Reservation)
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Name", o.Name)
		writeField(w, "Id", o.ID)
		writeField(w, "State", o.State)
		writeField(w, "Size", o.sizeText())
		if o.DataEndBytes > 0 {
			writeField(w, "Data up to", format.Size(o.DataEndBytes)+", beyond the size: see ashlar cluster status")
		}
		writeField(w, "Allocated", adminapi.SizeText(o.AllocatedBytes, o.AllocatedUnknown))
		if o.Snapshots > 0 && o.AllocatedUnknown {
			writeField(w, "Snapshots", o.Snapshots)
		} else if o.Snapshots > 0 || o.SnapshotBytes > 0 {
			writeField(w, "Snapshots", fmt.Sprintf("%d, with %s besides", o.Snapshots, format.Size(o.SnapshotBytes)))
		}
		if o.scheduleText != "" {
			writeField(w, "Schedule", o.scheduleText)
		}
		for _, b := range o.Backups {
			writeField(w, "Last backup", b)
		}
		if o.BackupGap != nil {
			writeField(w, "Not backed up", o.BackupGap.Detail)
		}
		if o.Base != nil {
			writeField(w, "Inherits from", o.Base)
		}
		if o.Work != nil {
			writeField(w, "Under way", o.Work)
		}
		o.Fill.write(w)
		if o.Pool != "" {
			writeField(w, "Pool", o.Pool)
		}
		writeMove(w, o.move)
		if o.Limit != nil {
			writeField(w, "Limit", o.Limit)
		}
		o.writeLimited(w)
		writeField(w, "Logical block", o.LogicalBlock)
		writeField(w, "Chunk size", format.Size(uint64(o.ChunkSizeBytes)))
		if o.StripeCount > 1 {
			writeField(w, "Stripe", fmt.Sprintf("%s over %d chunks", format.Size(uint64(o.StripeUnitBytes)), o.StripeCount))
		}
		writeField(w, "NAA", o.NAA)
		writeField(w, "Serial", o.Serial)
		o.Identity.write(w)
		writeField(w, "Created", format.Age(o.CreatedUnixMs))
		for _, pair := range labels.Pairs(o.Labels) {
			writeField(w, "Label", pair)
		}
		writeField(w, "Mapped to", format.List(o.MappedTo))
		writeBindings(w, o.Bindings)
		writeOneCopy(w, o.OneCopySinceUnixMs)
		if o.Stalled != "" {
			writeField(w, "Stalled", o.Stalled)
		}
		if o.Sanitize != "" {
			writeField(w, "Sanitize", o.Sanitize)
		}
		for _, a := range o.Attachments {
			writeField(w, "Attached", cmp.Or(a.Host, a.Initiator)+" through "+a.Gateway+", "+format.Age(a.SinceUnixMs))
		}
		o.Reservation.writeSummary(w)
		o.Lost.write(w)
	})
}

func volumeList() *cobra.Command {
	q := &metav1.ListVolumesRequest{}
	showLabels := false
	noBackup := false
	c := newCommand("list", "List volumes", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		out, err := inv.listVolumes(ctx, q)
		if err != nil {
			return err
		}
		backups := slices.ContainsFunc(out, func(v volumeOut) bool { return len(v.Backups) > 0 || v.BackupGap != nil })
		if noBackup {
			out = slices.DeleteFunc(out, func(v volumeOut) bool { return v.BackupGap == nil && v.lastBackup() != 0 })
		}
		row := func(w io.Writer, last string, cells ...any) {
			if showLabels {
				cells = append(cells, last)
			}
			writeRow(w, cells...)
		}
		if q.GetDeleted() {
			return inv.printDeletedVolumes(out, row)
		}
		return inv.Print(out, func(w io.Writer) {
			heads := []any{"NAME", "SIZE", "ALLOCATED", "STATE", "MAPPED TO"}
			limits := slices.ContainsFunc(out, func(v volumeOut) bool { return v.Limit != nil })
			pools := slices.ContainsFunc(out, func(v volumeOut) bool { return v.Pool != out[0].Pool })
			if pools {
				heads = append(heads, "POOL")
			}
			if limits {
				heads = append(heads, "LIMIT")
			}
			if backups {
				heads = append(heads, "LAST BACKUP")
			}
			row(w, "LABELS", heads...)
			for _, v := range out {
				state := v.State
				switch {
				case v.Stalled != "":
					state = "stalled"
				case state == "active" && v.Fill != nil:
					state = v.Fill.cell()
				case v.Work != nil && v.Work.Kind == "restore":
					state = "restoring"
				case v.Work != nil && v.Work.Kind == "standby":
					state = "standby"
				case v.Work != nil && v.Work.TotalBytes > 0:
					state = fmt.Sprintf("flattening, %d %%", v.Work.percent())
				case state == "active" && adminapi.Moving(v.move):
					state = fmt.Sprintf("moving, %d %%", adminapi.MovePercent(v.move))
				}
				cells := []any{v.Name, v.sizeText(), adminapi.SizeText(v.AllocatedBytes, v.AllocatedUnknown), state, format.List(v.MappedTo)}
				if pools {
					cells = append(cells, v.Pool)
				}
				if limits {
					cells = append(cells, v.Limit)
				}
				if backups {
					cells = append(cells, v.backupCell())
				}
				row(w, format.List(labels.Pairs(v.Labels)), cells...)
			}
		})
	})
	c.Example = "  ashlar volume list --selector team=web,tier!=gold --show-labels"
	c.Flags().BoolVar(&q.Deleted, "deleted", false, "list the deleted volumes in the trash instead")
	c.Flags().VarP(ListFlag(&q.Selector), "selector", "l", "list only volumes whose labels meet all `TERMS`: KEY=VALUE, KEY!=VALUE, KEY or !KEY, "+
		"separated by commas")
	c.Flags().BoolVar(&showLabels, "show-labels", false, "add a column with the labels")
	c.Flags().BoolVar(&noBackup, "no-backup", false, "list only volumes that have no backup, or that no schedule backs up")
	pageFlags(c, &q.Limit, &q.After)
	c.MarkFlagsMutuallyExclusive("deleted", "no-backup")
	return c
}

func volumeShow() *cobra.Command {
	return newCommand("show NAME", "Show a volume", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		o, err := inv.showVolume(ctx, args[0])
		if err != nil {
			return err
		}
		inv.addSchedule(ctx, &o)
		return inv.printVolumeOut(o)
	})
}

func volumeResize() *cobra.Command {
	var bytes sizeFlag
	c := newCommand("resize NAME --size SIZE", "Grow a volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.withConsent(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) error {
				v, err := inv.Admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: args[0], Size: uint64(bytes), Confirmed: &confirmed})
				if err != nil {
					return err
				}
				return inv.printVolume(v)
			})
		})
	addYesFlag(c)
	c.Long = c.Short + `.

A volume cannot shrink. If the new size is more than twice what its pool can
store, the command asks for confirmation. Without a terminal it refuses, unless
you specify --yes.`
	c.Example = "  ashlar volume resize vm-1 --size 1.5T"
	c.Flags().Var(&bytes, "size", "new size, such as 10G or 1.5TiB (binary units; a plain number is bytes)")
	requireFlag(c, "size")
	return c
}

func volumeRename() *cobra.Command {
	c := newCommand("rename NAME NEW-NAME", "Rename a volume", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			v, err := inv.Admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: args[0], NewName: args[1]})
			if err != nil {
				return err
			}
			return inv.printVolume(v)
		})
	c.Long = c.Short + `.

Hosts are not affected, and I/O continues.`
	c.Example = "  ashlar volume rename vm-1 web-1"
	return c
}
