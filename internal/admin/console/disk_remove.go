package console

import (
	"context"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// RemoveURL returns the address of the page that asks whether to remove the disk.
func (d disk) RemoveURL() string { return address("/remove", "kind", "chunkserver", "name", d.GetId()) }

// RemovalURL returns the address of the page that shows the progress of the disk's removal.
func (d disk) RemovalURL() string { return address("/disk-removal", "id", d.GetId()) }

func (v *visit) diskRemoval(ctx context.Context, id string) (*removal, error) {
	d, err := v.disk(ctx, id, nil)
	return &removal{d, "Remove " + d.Label(), id, d.URL(), func(ctx context.Context) (string, error) {
		_, err := v.admin.RemoveDisk(ctx, &metav1.RemoveDiskRequest{Id: d.GetId(), Anyway: v.Field("anyway") == "yes", KeepData: v.Field("keep-data") != ""})
		return d.RemovalURL(), err
	}}, err
}

// diskRemovalPage shows the progress of a disk's removal. Once the disk is gone, it shows that of the erasure, and says which
// drives to pull.
func diskRemovalPage(ctx context.Context, v *visit) (data, error) {
	id, err := strconv.ParseUint(v.Field("id"), 10, 64)
	if err != nil || id == 0 {
		return nil, status.Error(codes.NotFound, "disk not found")
	}
	d, err := v.disk(ctx, text(id), nil)
	if status.Code(err) == codes.NotFound {
		left := slices.DeleteFunc(v.diskList.GetDevices(), func(d *metav1.OtherDevice) bool { return d.GetChunkserver() != id })
		return data{"ID": id, "Left": left, "Erasure": apistate.ErasureOf(v.diskList, id)}, nil
	}
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasks(ctx)
	tasks = slices.DeleteFunc(tasks, func(p adminapi.Progress) bool { return p.GetKind() != "drain" || p.GetChunkserver() != id })
	return data{"ID": id, "Disk": d, "Tasks": tasks}, err
}

func cancelDiskRemoval(ctx context.Context, v *visit) (string, error) {
	id, _ := strconv.ParseUint(v.Field("id"), 10, 64) // the metaserver refuses 0
	_, err := v.admin.RemoveDisk(ctx, &metav1.RemoveDiskRequest{Id: id, Cancel: true})
	return "/disks?done=disk-kept", err
}
