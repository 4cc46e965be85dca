package metarpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// attachmentsListed bounds the attachments of each volume in a list of volumes.
const attachmentsListed = 64

// volumeMessage converts a volume to its API message.
func (a *adminServer) volumeMessage(ctx context.Context, v *catalog.VolumeRecord) *metav1.Volume {
	return a.s.viewOf(ctx, v.ID).Volume(v, termOf(ctx).Catalog.Attachments.Of(v.ID))
}

func (a *adminServer) CreateVolume(ctx context.Context, r *metav1.CreateVolumeRequest) (*metav1.Volume, error) {
	q := volumeSpec(r, requestOf(ctx))
	v, err := termOf(ctx).Catalog.Volumes.Create(ctx, q)
	if err != nil {
		return nil, err
	}
	return a.volumeMessage(ctx, v), nil
}

func (a *adminServer) ListVolumes(ctx context.Context, r *metav1.ListVolumesRequest) (*metav1.ListVolumesReply, error) {
	selector, err := labels.ParseSelector(r.GetSelector())
	if err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	t := termOf(ctx)
	scope := cmp.Or(scopeOf(ctx), &catalog.Scope{})
	ids := slices.Sorted(slices.Values(r.GetIds()))
	excluded := func(v *catalog.VolumeRecord) bool {
		_, listed := slices.BinarySearch(ids, uint64(v.ID))
		return len(ids) > 0 && !listed || !scope.Covers(v.Name) || !selector.Matches(v.Labels)
	}
	out := &metav1.ListVolumesReply{After: r.GetAfter()}
	if r.GetDeleted() {
		p := a.s.viewWith(ctx, t.Catalog.ViewOfTrash())
		out.TrashKeepMs = uint64(t.Catalog.Trash.Keep().Milliseconds())
		convert := each(func(v *catalog.VolumeRecord) *metav1.Volume { return p.Deleted(t.Catalog, v) })
		out.Volumes, out.Next, err = page(r, slices.DeleteFunc(p.Catalog.Trash, excluded), trashKey, convert)
		return out, err
	}
	convert := func(volumes []*catalog.VolumeRecord) (messages []*metav1.Volume) {
		p := a.s.viewOf(ctx, catalog.IDs(volumes)...)
		for _, v := range volumes {
			attachments := t.Catalog.Attachments.Of(v.ID)
			messages = append(messages, p.Volume(v, attachments[:min(len(attachments), attachmentsListed)]))
		}
		t.VolumeBackups.Describe(messages...)
		t.VolumeBackups.DescribeGaps(messages...)
		return messages
	}
	if r.GetBrief() {
		usage := t.Topology.View().Usage
		convert = each(func(v *catalog.VolumeRecord) *metav1.Volume {
			return &metav1.Volume{
				Id: uint64(v.ID), Name: v.Name, Size: uint64(v.Size), Allocated: usage[v.CopyID()], Labels: v.Labels,
				Naa: v.NAA[:], Identity: v.Identity.Message(),
			}
		})
	}
	out.Volumes, out.Next, err = page(r, slices.DeleteFunc(t.Catalog.Volumes.List(scope), excluded), volumeKey, convert)
	return out, err
}

// volumeKey and trashKey return the key of a volume for paging. A space sorts before every character of a name.
func volumeKey(v *catalog.VolumeRecord) string {
	return fmt.Sprintf("%t %s %016x", v.Deleting, v.Name, uint64(v.ID))
}

func trashKey(v *catalog.VolumeRecord) string {
	return fmt.Sprintf("%016x %016x", uint64(v.Trash.Until), uint64(v.ID))
}

func (a *adminServer) ShowVolume(ctx context.Context, r *metav1.ShowVolumeRequest) (*metav1.Volume, error) {
	t := termOf(ctx)
	v, err := t.Catalog.Volumes.Find(r.GetName())
	if err != nil {
		return nil, err
	}
	out := a.volumeMessage(ctx, v)
	out.Lost = countLost(ctx, v.Content(), v.Clone.Lost, out.GetLost())
	t.VolumeBackups.Describe(out)
	t.VolumeBackups.DescribeGaps(out)
	if report, err := t.Catalog.Reservations.Report(r.GetName()); err == nil && report.Volume.ID == v.ID && len(report.State.Initiators()) > 0 {
		out.Reservation = a.reservationStatus(ctx, report)
	}
	if v.Limit.Limited() {
		out.Limited = t.shares.Limited(time.Now()).Of(v.ID)
	}
	return out, nil
}

func (a *adminServer) ResizeVolume(ctx context.Context, r *metav1.ResizeVolumeRequest) (*metav1.Volume, error) {
	if err := a.checkResize(ctx, r); err != nil {
		return nil, err
	}
	return a.changeVolume(ctx, r.GetName(), func(cat *catalog.Catalog) (*catalog.VolumeRecord, error) {
		return catalog.AfterSnapshot(ctx, func() (*catalog.VolumeRecord, error) { return cat.Volumes.Resize(ctx, r.GetName(), r.GetSize()) })
	})
}

// changeVolume calls change, waits for the gateways to apply the volume's new record, and returns the volume.
func (a *adminServer) changeVolume(ctx context.Context, name string, change func(*catalog.Catalog) (*catalog.VolumeRecord, error)) (*metav1.Volume, error) {
	var v *catalog.VolumeRecord
	pending, err := confirmed(ctx, func(cat *catalog.Catalog) (err error) {
		v, err = change(cat)
		return err
	})
	if err != nil {
		return nil, err
	}
	var out *metav1.Volume
	if v != nil {
		out = a.volumeMessage(ctx, v)
	} else if out, err = a.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name}); err != nil {
		return nil, err // an earlier attempt made the change
	}
	out.PendingGateways = pending
	return out, nil
}

func (a *adminServer) RenameVolume(ctx context.Context, r *metav1.RenameVolumeRequest) (*metav1.Volume, error) {
	v, err := termOf(ctx).Catalog.Volumes.Rename(ctx, r.GetName(), r.GetNewName())
	switch {
	case alreadyApplied(ctx, err):
		return a.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: r.GetNewName()})
	case err != nil:
		return nil, err
	}
	return a.volumeMessage(ctx, v), nil
}

func (a *adminServer) AcceptVolume(ctx context.Context, r *metav1.AcceptVolumeRequest) (*metav1.Volume, error) {
	// A gateway of the previous release that has missed the failure of its SANITIZE would take the end of the record for a
	// success.
	held, err := termOf(ctx).Catalog.Reservations.Report(r.GetName())
	if err == nil && held.State.Sanitize != nil && termOf(ctx).Level < level.Safeguards {
		return nil, apierr.New(apierr.Precondition, "volume %q has an unfinished SANITIZE, which can be accepted only after the upgrade: "+
			"first run ashlar cluster upgrade finish", r.GetName())
	}
	return a.changeVolume(ctx, r.GetName(), func(cat *catalog.Catalog) (*catalog.VolumeRecord, error) {
		return cat.Volumes.Accept(ctx, r.GetName())
	})
}
