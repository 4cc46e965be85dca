package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

func volumeLabel() *cobra.Command {
	var remove []string
	c := newCommand("label NAME [KEY=VALUE...]", "Show, set or remove the labels of a volume", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			set, err := parseLabels(args[1:])
			if err != nil {
				return err
			}
			var v *metav1.Volume
			if len(set)+len(remove) == 0 {
				v, err = inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: args[0]})
			} else {
				v, err = inv.Admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: args[0], Set: set, Remove: remove})
			}
			if err != nil {
				return err
			}
			if len(v.GetLabels()) == 0 {
				inv.Err.Note("Volume %s has no labels.", v.GetName())
			}
			inv.noteSchedule(v.GetScheduleNote())
			return inv.Print(newVolumeOut(v), func(w io.Writer) {
				for _, pair := range labels.Pairs(v.GetLabels()) {
					writeRow(w, pair)
				}
			})
		})
	c.Long = c.Short + `.

Labels record what a volume is for, and "ashlar volume list --selector" finds
volumes by them. Labels that you do not name stay as they are.

A key has up to 128 letters, digits and the characters . _ - /, and a value up
to 256 bytes of text. A volume can have 32 labels, of 4 KiB in total.

The first label in a cluster finishes a pending upgrade.`
	c.Example = "  ashlar volume label vm-1 team=web tier=gold\n  ashlar volume label vm-1 --remove tier\n  ashlar volume label vm-1"
	c.Flags().StringSliceVar(&remove, "remove", nil, "remove the label with this `KEY`; can be repeated")
	setDefaultTimeout(c, workTimeout)
	return c
}

// parseLabels parses arguments of the form KEY=VALUE. It returns nil if there are none.
func parseLabels(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	out := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("%q is not a label: use KEY=VALUE", pair)
		}
		if _, twice := out[key]; twice {
			return nil, fmt.Errorf("label %s is specified twice", key)
		}
		out[key] = value
	}
	return out, labels.Check(out)
}

// labelFlag adds --label to a command that creates a volume.
func labelFlag(c *cobra.Command, pairs *[]string) {
	c.Flags().StringArrayVar(pairs, "label", nil, "give the new volume the label `KEY=VALUE`; can be repeated")
}

// listVolumes returns the volumes that a request selects.
func (inv *invocation) listVolumes(ctx context.Context, q *metav1.ListVolumesRequest) ([]volumeOut, error) {
	if _, err := labels.ParseSelector(q.GetSelector()); err != nil {
		return nil, err
	}
	r, err := inv.Admin.ListVolumes(ctx, q)
	if err != nil {
		return nil, err
	}
	inv.notePage(r.GetNext())
	return collect(r.GetVolumes(), newVolumeOut), nil
}
