package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// The form that adds a disk calls AddDisk up to additionCalls times, before it shows the progress.
const (
	additionCalls = 5
	additionPause = time.Second
)

// ReplaceURL returns the address of the page that replaces the disk.
func (d disk) ReplaceURL() string { return address("/replace-disk", "id", d.GetId()) }

// replaceDiskPage offers the drives that can replace a disk.
func replaceDiskPage(ctx context.Context, v *visit) (data, error) {
	d, err := v.disk(ctx, v.Field("id"), nil)
	if err != nil {
		return nil, err
	}
	machine := cmp.Or(d.Listed.GetMachine(), d.GetLocation().GetMachine())
	devices := v.devices(machine)
	suitable := apistate.Replacements(d.Listed, devices.Free)
	unsuitable := slices.DeleteFunc(devices.Free, func(free *metav1.OtherDevice) bool { return slices.Contains(suitable, free) })
	devices.Others = slices.Concat(unsuitable, devices.Others)
	devices.Free = suitable
	return data{"Disk": d, "Machine": machine, "Devices": devices}, nil
}

// addDiskPage asks for the confirmation to format a drive. After the form, it shows the progress or the result.
func addDiskPage(ctx context.Context, v *visit) (data, error) {
	if v.addition != nil {
		return data{"Addition": v.addition, "Next": v.afterAddition()}, nil
	}
	out := data{"ID": rand.Text()}
	var err error
	if id := v.Field("replaces"); id != "" {
		out["Old"], err = v.disk(ctx, id, nil)
	} else {
		_, err = v.listDisks(ctx, nil)
	}
	if err != nil {
		return nil, err
	}
	free := v.devices(v.Field("machine")).Free
	at := slices.IndexFunc(free, func(d *metav1.OtherDevice) bool { return d.GetSerial() == v.Field("serial") })
	if at < 0 && v.Error != "" { // the refusal of the form says why the drive is not free
		return nil, status.Error(codes.FailedPrecondition, v.Error)
	}
	if at < 0 {
		return nil, status.Error(codes.NotFound, "the machine has no free drive with this serial number: see the page Disks")
	}
	out["Drive"] = free[at]
	pools, err := v.admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	out["Pools"] = pools.GetPools()
	return out, err
}

// addDisk starts an addition, or continues the one with the form's id. The call that formats a drive also reports its progress,
// so that is the response to a form, and never to a link.
func addDisk(ctx context.Context, v *visit) (string, error) {
	replaces, err := strconv.ParseUint(cmp.Or(v.Field("replaces"), "0"), 10, 64)
	if err != nil {
		return "", fmt.Errorf("%q is not the ID of a disk", v.Field("replaces"))
	}
	request := &metav1.AddDiskRequest{
		Machine: v.Field("machine"), Serial: v.Field("serial"), Pool: v.Field("pool"), Replaces: replaces, Id: v.Field("id"), KeepData: v.Field("keep-data") != "",
	}
	reply, err := v.admin.AddDisk(ctx, request)
	// A new step is shown immediately.
	for calls := 1; reply.GetPending() && reply.GetStep() == v.Field("shown") && calls < additionCalls; calls++ {
		if err := wait.Sleep(ctx, additionPause); err != nil {
			return "", err
		}
		reply, err = v.admin.AddDisk(ctx, request)
	}
	if err != nil {
		return "", err
	}
	v.addition = reply
	if reply.GetPending() || len(reply.GetWarnings()) > 0 {
		v.Warnings = reply.GetWarnings()
		return "", nil
	}
	return v.afterAddition(), nil
}

// afterAddition returns the address of the page that follows a complete addition.
func (v *visit) afterAddition() string {
	if id := v.Field("replaces"); id != "" {
		return address("/disk-removal", "id", id, "done", "disk-replaced")
	}
	return "/disks?done=disk-added"
}
