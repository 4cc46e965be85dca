package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// fillOut is the fill of a volume in JSON.
type fillOut struct {
	// Kind is backup, lun or snapshot.
	Kind       string `json:"kind"`
	Source     string `json:"source"`
	Repository string `json:"repository,omitempty"`
	// State is running, stalled, paused, stopped, unreadable or ending.
	State string `json:"state" from:"-"`
	Error string `json:"error"`
	// TotalBytes and LeftMs are 0 while they are not known.
	DoneBytes     uint64 `json:"done_bytes"`
	TotalBytes    uint64 `json:"total_bytes"`
	LeftMs        uint64 `json:"left_ms"`
	StartedUnixMs int64  `json:"started_unix_ms"`
	Worker        string `json:"worker"`
	// Unreadable may have only the first ranges of UnreadableBytes.
	UnreadableBytes uint64         `json:"unreadable_bytes"`
	Unreadable      []lostRangeOut `json:"unreadable"`

	fill *metav1.Fill
}

func (o *fillOut) derive(from proto.Message) {
	o.fill = from.(*metav1.Fill)
	o.State = adminapi.FillState(o.fill)
}

// write writes the fields of a volume's fill. o may be nil.
func (o *fillOut) write(w io.Writer) {
	if o == nil {
		return
	}
	writeField(w, "Filled from", adminapi.FillSource(o.fill))
	writeField(w, "Fill", fillStatus(o.fill))
	if o.UnreadableBytes > 0 {
		writeField(w, "Unreadable", format.SizeWithUnit(o.UnreadableBytes))
	}
}

// cell returns the state of the volume for a list.
func (o *fillOut) cell() string {
	text := "filling"
	if state := o.fill.GetState(); state != metav1.FillState_FILL_STATE_RUNNING && state != metav1.FillState_FILL_STATE_ENDING {
		text = "fill " + o.State
	}
	if o.TotalBytes > 0 {
		text += fmt.Sprintf(", %d %%", adminapi.FillPercent(o.fill))
	}
	return text
}

// fillStatus describes the state and the progress of a fill.
func fillStatus(f *metav1.Fill) string {
	text := adminapi.FillState(f)
	if progress := adminapi.FillProgress(f); progress != "" {
		text += ", " + progress
	}
	if f.GetError() != "" {
		text += ": " + f.GetError()
	}
	return text
}

func fillCommand(volume, flag string) string {
	return "ashlar volume fill " + action.Quote(volume) + " " + flag
}

// fillDecision returns the advice for a fill that waits for a decision, or "".
func (inv *invocation) fillDecision(v *metav1.Volume) string {
	switch v.GetFill().GetState() {
	case metav1.FillState_FILL_STATE_STOPPED:
		return "Find out what has changed the source. To continue with its present content: " + inv.commandLine(fillCommand(v.GetName(), "--continue"))
	case metav1.FillState_FILL_STATE_UNREADABLE:
		return "Repair the source, or overwrite those blocks. To end the fill with zeroes in them: " + inv.commandLine(fillCommand(v.GetName(), "--zero-lost"))
	default:
		return ""
	}
}

func volumeFill() *cobra.Command {
	q := &metav1.ChangeFillRequest{}
	chapFile, wait := "", false
	c := newCommand("fill NAME", "Show, repair or end the fill of a volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if q.Login, err = inv.readCHAPFile(ctx, chapFile); err != nil {
				return err
			}
			if q.GetPortal() != "" {
				if q.Portal, err = sanurl.ParsePortal(q.GetPortal()); err != nil {
					return fmt.Errorf("--portal: %w", err)
				}
			}
			changes := proto.Size(q) > 0
			q.Name = args[0]
			var v *metav1.Volume
			if changes {
				err = inv.withConsent(ctx, harm{Answer: q.GetName()}, func(ctx context.Context, confirmed bool) (err error) {
					q.Confirmed = confirmed && q.GetGiveUp()
					v, err = callWithTimeout(ctx, inv, inv.Admin.ChangeFill, q)
					return err
				})
			} else {
				v, err = callWithTimeout(ctx, inv, inv.Admin.ShowVolume, &metav1.ShowVolumeRequest{Name: q.GetName()})
			}
			if err != nil {
				return err
			}
			hadFill := changes || v.GetFill() != nil
			if wait {
				if v, err = inv.awaitFill(ctx, v, q.GetZeroLost()); err != nil {
					return err
				}
			}
			if err := inv.printFill(v, hadFill); err != nil {
				return err
			}
			if q.GetZeroLost() && v.GetFill() != nil {
				inv.Err.Note("The fill ends once all readable blocks are filled. To follow it: %s", inv.commandLine(fillCommand(v.GetName(), "--wait")))
			} else if advice := inv.fillDecision(v); advice != "" {
				inv.Err.Note("%s", advice)
			}
			return nil
		})
	c.Long = c.Short + `.

A fill gives a volume the content of a backup, a snapshot or a LUN of another
SAN while hosts use it. Without flags, the command shows its progress and the
time that is left. The volume has no new snapshots or backups until it ends.

  running     the data is being copied
  paused      the copy waits, for example for space; hosts can read all blocks
  stalled     the source or all workers are away; reads of unfilled blocks wait
  stopped     the source has changed, and is not read until --continue
  unreadable  only blocks that the source cannot read are left
  ending      the source is no longer needed

--wait fails if the fill is stopped, or only unreadable blocks are left.
--give-up asks for confirmation. Without a terminal, it needs --yes.

` + chapFileHelp
	c.Example = "  ashlar volume fill db\n  ashlar volume fill db --wait\n  ashlar volume fill db --portal 10.0.5.12"
	c.Flags().BoolVar(&wait, "wait", false, "wait until the fill has ended and show progress; Ctrl-C does not stop the fill")
	c.Flags().StringVar(&chapFile, "chap-file", "", "replace the CHAP credentials for the source LUN with those in `FILE`, or - for stdin")
	c.Flags().StringVar(&q.Portal, "portal", "", "reach the source LUN at `HOST[:PORT]` from now on")
	c.Flags().BoolVar(&q.Resume, "continue", false, "continue a stopped fill, and accept the present content of the LUN")
	c.Flags().BoolVar(&q.ZeroLost, "zero-lost", false, "end the fill once all readable blocks are filled, with zeroes in the others")
	c.Flags().BoolVar(&q.GiveUp, "give-up", false, "end the fill now, because its source is gone for good; all unfilled blocks become zeroes")
	addYesFlag(c)
	for _, other := range []string{"chap-file", "portal", "continue", "zero-lost"} {
		c.MarkFlagsMutuallyExclusive("give-up", other)
	}
	markLongRunning(c)
	return c
}

// printFill prints the fill of a volume. hadFill says whether the command has seen one.
func (inv *invocation) printFill(v *metav1.Volume, hadFill bool) error {
	o := newVolumeOut(v)
	return inv.Print(o, func(w io.Writer) {
		switch {
		case o.Fill != nil:
			writeField(w, "Volume", o.Name)
			writeField(w, "Started", format.Age(o.Fill.StartedUnixMs))
			writeField(w, "Worker", format.OrDash(o.Fill.Worker))
			o.Fill.write(w)
			writeRanges(w, "Unreadable range", o.Fill.Unreadable, o.Fill.UnreadableBytes)
		case hadFill:
			writeRow(w, "the fill of volume "+o.Name+" has ended")
		default:
			writeRow(w, "volume "+o.Name+" is not being filled")
		}
	})
}

// awaitFill returns a volume once it has no fill. It fails if the fill needs a decision, which zeroLost has made for
// unreadable blocks.
func (inv *invocation) awaitFill(ctx context.Context, v *metav1.Volume, zeroLost bool) (*metav1.Volume, error) {
	name := v.GetName()
	w := work{Name: "the fill of volume " + name, Resume: fillCommand(name, "--wait"), Start: progress{Done: v.GetFill() == nil}}
	err := inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		if v, err = inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name}); err != nil {
			return progress{}, err
		}
		f := v.GetFill()
		if f == nil {
			return progress{Done: true}, nil
		}
		now := progress{Text: name + ": " + fillStatus(f), Stage: f.GetError()}
		if advice := inv.fillDecision(v); advice != "" && (!zeroLost || f.GetState() == metav1.FillState_FILL_STATE_STOPPED) {
			return now, fmt.Errorf("the fill of volume %s\n%s", now.Text, advice)
		}
		return now, nil
	})
	return v, err
}

var newVolumesOut = converter[[]*metav1.Volume, []volumeOut]()

// warnChanged prints the warnings about changed volumes.
func (inv *invocation) warnChanged(r *metav1.ChangedVolumes) {
	for _, text := range r.GetWarnings() {
		inv.Err.Note("Warning: %s", text)
	}
	var pending []string
	for _, v := range r.GetVolumes() {
		inv.warnDepth(v)
		inv.warnLost(v)
		pending = append(pending, v.GetPendingGateways()...)
	}
	inv.warnPendingGateways(slices.Compact(slices.Sorted(slices.Values(pending))))
}

// noteFills says how to follow the fills that a command has started.
func (inv *invocation) noteFills(volumes []*metav1.Volume) {
	filling := slices.DeleteFunc(slices.Clone(volumes), func(v *metav1.Volume) bool { return v.GetFill() == nil })
	switch len(filling) {
	case 0:
	case 1:
		inv.Err.Note("Hosts can use the volume while it is filled. To follow that: %s", inv.commandLine(fillCommand(filling[0].GetName(), "--wait")))
	default:
		inv.Err.Note("Hosts can use the volumes while they are filled. To follow that: %s", inv.commandLine("ashlar volume list"))
	}
}

// explainUnfilled notes that fills may have started although their call timed out or was interrupted. It returns err.
func (inv *invocation) explainUnfilled(err error) error {
	if adminapi.OutcomeUnknown(err) {
		inv.Err.Note("If the fill has started, it continues in the background: see ashlar volume list")
	}
	return err
}
