package cli

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// limitOut is a volume's I/O limit and weight in JSON. A rate of 0 has no limit.
type limitOut struct {
	IOPS           uint64 `json:"iops"`
	BytesPerSecond uint64 `json:"bytes_per_second"`
	BurstMs        uint32 `json:"burst_ms"`
	Weight         uint32 `json:"weight"`
	message        *metav1.VolumeLimit
}

// newLimitOut returns nil for a volume with no limit and the default weight.
var newLimitOut = converter[*metav1.VolumeLimit, *limitOut]()

func (l *limitOut) derive(from proto.Message) {
	l.message = from.(*metav1.VolumeLimit)
}

// String returns the limit for a table. l may be nil.
func (l *limitOut) String() string {
	if l == nil {
		return "-"
	}
	return adminapi.LimitText(l.message)
}

// showVolume fetches a volume, with the fraction of the time in which it reached its limit.
func (inv *invocation) showVolume(ctx context.Context, name string) (volumeOut, error) {
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
	o := newVolumeOut(v)
	if adminapi.Limited(v.GetLimit()) {
		o.Limited = new(v.GetLimited())
	}
	return o, err
}

// writeLimited writes the fraction of the time in which a volume reached its limit, if that is known.
func (o *volumeOut) writeLimited(w io.Writer) {
	if o.Limited != nil {
		writeField(w, "At the limit", adminapi.LimitedText(*o.Limited)+" of the time")
	}
}

// printLimit prints the limit of a volume. The JSON is the whole volume.
func (inv *invocation) printLimit(o volumeOut) error {
	inv.warnPendingGateways(o.PendingGateways)
	f := adminapi.NewLimitFields(nil)
	if o.Limit != nil {
		f = adminapi.NewLimitFields(o.Limit.message)
		if o.Limit.BytesPerSecond != 0 {
			f.Bandwidth = format.Size(o.Limit.BytesPerSecond) + "/s"
		}
	}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Name", o.Name)
		writeField(w, "IOPS", f.IOPS)
		writeField(w, "Bandwidth", f.Bandwidth)
		writeField(w, "Burst", f.Burst)
		writeField(w, "Weight", f.Weight)
		o.writeLimited(w)
	})
}

func volumeLimit() *cobra.Command {
	var fields adminapi.LimitFields
	var remove bool
	c := newCommand("limit NAME", "Set or show the I/O limit and the weight of a volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			f := fields
			switch given := f != (adminapi.LimitFields{}); {
			case remove && given:
				return errors.New("--remove resets all values: omit it, or remove one limit with --iops none or --bandwidth none")
			case remove:
				f = adminapi.NewLimitFields(nil)
			case !given:
				o, err := inv.showVolume(ctx, args[0])
				if err != nil {
					return err
				}
				return inv.printLimit(o)
			}
			q, err := f.Request(args[0])
			if err != nil {
				return err
			}
			v, err := inv.Admin.LimitVolume(ctx, q)
			if err != nil {
				return err
			}
			return inv.printLimit(newVolumeOut(v))
		})
	c.Long = c.Short + `.

A limit applies to reads and writes together, over all hosts and gateways.
Commands above it wait, and do not fail. The unused part of a limit is saved for
the time of --burst, and can then be used at full speed.

The weight matters only while chunkservers are busy: the volumes of a gateway
then get throughput in proportion to their weights.

Values that you omit stay as they are. Without flags, the limit is shown.`
	c.Example = `  ashlar volume limit vm-1 --iops 5000 --bandwidth 200MiB --burst 60s
  ashlar volume limit vm-1 --weight 200
  ashlar volume limit vm-1 --iops none
  ashlar volume limit vm-1 --remove`
	c.Flags().StringVar(&fields.IOPS, "iops", "", "allow `N` commands per second, at least 100, or none")
	c.Flags().StringVar(&fields.Bandwidth, "bandwidth", "", "allow `SIZE` per second, at least 10MiB, or none")
	c.Flags().StringVar(&fields.Burst, "burst", "", "save the unused limit for `DURATION`, from 1s to 1h (initially 1s)")
	c.Flags().StringVar(&fields.Weight, "weight", "", "relative weight `N`, from 1 to 10000 (initially 100)")
	c.Flags().BoolVar(&remove, "remove", false, "remove both limits, and reset the burst and the weight")
	return c
}
