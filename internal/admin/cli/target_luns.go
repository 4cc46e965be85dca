package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// The usage of the flags that accept a second writer, and the reuse of a LUN.
const (
	sharedUsage = "allow writers that are not in one host group; they must use one file system designed for shared disks"
	reuseUsage  = "reuse a LUN that last had another volume; first remove the old disk from all hosts"
)

func targetMap() *cobra.Command {
	q := &metav1.MapLUNRequest{}
	c := newCommand("map TARGET VOLUME...", "Add volumes to a target", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			volumes := args[1:]
			if q.GetVolume() != "" {
				volumes = append([]string{q.GetVolume()}, volumes...)
			}
			q.RefuseReuse = !q.GetForce() // for the metaserver of an upgrade that has not begun
			switch {
			case len(volumes) == 0:
				return errors.New("VOLUME is missing: " + usageLine(inv.command))
			case !inv.command.Flags().Changed("lun"):
				return inv.mapVolumes(ctx, &metav1.MapVolumesRequest{
					Iqn: args[0], Volumes: volumes, ReadOnly: q.GetReadOnly(), Shared: q.GetShared(), Force: q.GetForce(), RefuseReuse: q.GetRefuseReuse(),
				})
			case len(volumes) > 1:
				return errors.New("--lun is for one volume: omit it, and each volume gets a free LUN")
			}
			q.Iqn = args[0]
			q.Volume = volumes[0]
			return inv.mapLUN(ctx, q)
		})
	c.Long = c.Short + `.

Each volume gets a free LUN, which is the same on all hosts of the target. Either
all volumes are added, or none. A volume that is already mapped keeps its LUN.

Hosts that are logged in find the new volumes with a rescan. If the target has
several hosts, they must use a file system designed for shared disks.

The command refuses a volume that hosts outside this target can write to, unless
you specify --shared. It refuses a LUN that last had another volume, unless you
specify --force: a host that still has the old disk could overwrite the new one.`
	c.Example = "  ashlar target map esx datastore-1 datastore-2\n" +
		"  ashlar target map iqn.2026-12.com.example:vm-1 --lun 0 --volume vm-1"
	c.Flags().Uint32Var(&q.Lun, "lun", 0, "`LUN` from 0 to 255, for one volume (default: a free one)")
	c.Flags().StringVar(&q.Volume, "volume", "", "`NAME` of a volume, in place of the argument")
	c.Flags().BoolVar(&q.ReadOnly, "read-only", false, "reject writes to these LUNs")
	c.Flags().BoolVar(&q.Shared, "shared", false, sharedUsage)
	c.Flags().BoolVar(&q.Force, "force", false, reuseUsage)
	return c
}

// mapLUN maps a volume to a given LUN, and prints the target.
func (inv *invocation) mapLUN(ctx context.Context, q *metav1.MapLUNRequest) error {
	t, err := inv.Admin.MapLUN(ctx, q)
	if err != nil {
		return err
	}
	if err := inv.printTarget(t, nil); err != nil {
		return err
	}
	inv.checkReservation(ctx, q.GetVolume())
	if t.GetName() != "" {
		inv.noteAfterMap(ctx, t)
	}
	return nil
}

// mapVolumes maps volumes to free LUNs, and prints the target and the next step.
func (inv *invocation) mapVolumes(ctx context.Context, q *metav1.MapVolumesRequest) error {
	t, err := inv.Admin.MapVolumes(ctx, q)
	if err != nil {
		return err
	}
	if err := inv.printTarget(t, nil); err != nil {
		return err
	}
	for _, volume := range q.GetVolumes() {
		v, _ := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume}) // only for the warning
		inv.warnIfAbandoned(newReservationOut(v.GetReservation()))
	}
	inv.noteAfterMap(ctx, t)
	return nil
}

// noteAfterMap says what to do after volumes were added to a target.
func (inv *invocation) noteAfterMap(ctx context.Context, t *metav1.Target) {
	r, _ := inv.Admin.ListSessions(ctx, &metav1.ListSessionsRequest{Target: t.GetIqn()}) // the script also suits a host that is logged in
	if len(r.GetSessions()) == 0 {
		inv.noteNextStep(t, t.GetInitiators())
		return
	}
	inv.Err.Note("Next, rescan on each host. Linux: iscsiadm -m session --rescan. ESXi: esxcli storage core adapter rescan --all. " +
		"Windows: Update-HostStorageCache.")
}

func targetUnmap() *cobra.Command {
	var lun uint32
	c := newCommand("unmap TARGET VOLUME...", "Remove volumes from a target", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if inv.command.Flags().Changed("lun") == (len(args) > 1) {
				return errors.New("specify either the volumes or --lun: " + usageLine(inv.command))
			}
			luns, err := inv.lunsToUnmap(ctx, args, lun)
			if err != nil {
				return err
			}
			return inv.unmap(ctx, args[0], luns)
		})
	c.Long = c.Short + ".\n\nUnmount and detach the volumes on all hosts first.\n\n" + hostsQuestionHelp
	c.Example = "  ashlar target unmap esx datastore-2\n  ashlar target unmap iqn.2026-12.com.example:vm-1 --lun 0"
	c.Flags().Uint32Var(&lun, "lun", 0, "remove this `LUN`, from 0 to 255, in place of a volume")
	addYesFlag(c)
	return c
}

// lunsToUnmap returns the LUNs of the volumes that follow the target in args, or lun if there are none.
func (inv *invocation) lunsToUnmap(ctx context.Context, args []string, lun uint32) ([]uint32, error) {
	if len(args) == 1 {
		return []uint32{lun}, nil
	}
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: args[0]})
	if err != nil {
		return nil, err
	}
	var luns []uint32
	for _, volume := range args[1:] {
		if strings.HasPrefix(volume, "naa:") {
			v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
			if err != nil {
				return nil, err
			}
			volume = v.GetName()
		}
		i := slices.IndexFunc(t.GetLuns(), func(l *metav1.LUN) bool { return l.GetVolume() == volume })
		if i < 0 {
			return nil, status.Errorf(codes.NotFound, "target %s has no volume %q: see ashlar target show %[1]s", adminapi.TargetName(t), volume)
		}
		luns = append(luns, t.GetLuns()[i].GetLun())
	}
	slices.Sort(luns)
	return slices.Compact(luns), nil
}

// unmap removes LUNs from a target one by one, and prints the target.
func (inv *invocation) unmap(ctx context.Context, target string, luns []uint32) error {
	var t *metav1.Target
	var copysets []uint64
	agreed := false // the same hosts lose all LUNs, so one answer is enough
	for n, lun := range luns {
		var next *metav1.Target
		unmap := func(ctx context.Context, confirmed bool) (err error) {
			agreed = confirmed
			next, err = inv.Admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: target, Lun: lun, Confirmed: &confirmed})
			return err
		}
		var err error
		call, cancel := inv.restartTimeout(ctx)
		if agreed {
			err = unmap(call, true)
		} else {
			h := harm{Answer: "yes"}
			if later := luns[n+1:]; len(later) > 0 {
				h.Effects = []string{fmt.Sprintf("they also lose the volumes at the LUNs %d.", later)}
			}
			err = inv.takeFromHosts(call, h, unmap)
		}
		cancel()
		if err != nil {
			if n > 0 {
				inv.Err.Note("Only the LUNs %d were unmapped.", luns[:n])
				inv.warnPendingRevocation(t.GetPendingGateways(), copysets)
			}
			return err
		}
		t = next
		copysets = append(copysets, t.GetPendingCopysets()...)
		slices.Sort(copysets)
		copysets = slices.Compact(copysets)
	}
	t.PendingCopysets = copysets
	return inv.printTarget(t, nil)
}
