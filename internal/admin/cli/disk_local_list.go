package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// listClusterTimeout limits how long a list of disks waits for the cluster, which it can do without.
const listClusterTimeout = 3 * time.Second

func completeDiskDirs(_ *cobra.Command, args []string, _ string) (dirs []string, _ cobra.ShellCompDirective) {
	if cfg, err := machine.Load(machine.DefaultFile); err == nil && len(args) == 0 {
		dirs = slices.DeleteFunc(setup.DiskDirs(cfg), func(dir string) bool { return !completableName().MatchString(dir) })
	}
	return dirs, cobra.ShellCompDirectiveNoFileComp
}

// ownCluster returns the command's connection in the form that package setup takes.
func (inv *invocation) ownCluster() setup.Cluster {
	return setup.Cluster{Admin: inv.Admin, NoCredentials: inv.NoCredentials, Timeout: inv.Timeout}
}

// localDiskOut is a disk of this machine in JSON.
type localDiskOut struct {
	// Chunkserver is 0 if the disk has not registered, or if its id is not known.
	Chunkserver uint64 `json:"chunkserver"`
	// State is up, draining, starting, stopped, failed, missing or unknown. Error is the reason why it is not up.
	State     string `json:"state"`
	Error     string `json:"error"`
	Pool      string `json:"pool"`
	Dir       string `json:"dir"`
	Device    string `json:"device"`
	Model     string `json:"model"`
	Serial    string `json:"serial"`
	Encrypted bool   `json:"encrypted"`
	// UsedBytes and SizeBytes describe the file system. They are 0 if it cannot be read.
	UsedBytes uint64 `json:"used_bytes"`
	SizeBytes uint64 `json:"size_bytes"`
}

// newLocalDiskOut joins what the disk, the service and the cluster report. service and cluster may be nil.
func newLocalDiskOut(cfg *machine.Config, d machine.Disk, disk disks.State, service *machine.State, cluster *metav1.ClusterStatusReply) localDiskOut {
	c := setup.ChunkserverOfDisk(cluster, cfg, d, uint64(disk.Owner.ID))
	l := disk.Location
	failingDevice := disk.Err != nil && l.Device != "" // it is still there, so its own location is current
	if disk.Owner.ID == 0 && c.GetLocation() != nil && !failingDevice {
		l = blockdev.Location{Device: c.GetLocation().GetDevice(), Encrypted: c.GetLocation().GetEncrypted()} // where the disk was
		for _, drive := range c.GetLocation().GetDrives() {
			l.Drives = append(l.Drives, blockdev.Drive{Model: drive.GetModel(), Serial: drive.GetSerial()})
		}
	}
	o := localDiskOut{
		Chunkserver: cmp.Or(uint64(disk.Owner.ID), c.GetId()), State: "up", Pool: cmp.Or(d.Pool, "default"), Dir: d.Dir,
		Device: l.Device, Model: l.Models(), Serial: l.Serials(), UsedBytes: uint64(disk.Space.Total - disk.Space.Free), SizeBytes: uint64(disk.Space.Total),
		Encrypted: l.Encrypted,
	}
	switch {
	case disk.Missing:
		o.State, o.Error = "missing", "the disk is not mounted"
	case c.GetDiskError() != "" && !setup.IsDown(c):
		o.State = "failed"
		o.Error = apistate.DiskCause(c.GetDiskError())
	case disk.Err != nil && !errors.Is(disk.Err, fs.ErrPermission):
		o.Error = disk.Err.Error()
		o.State = "failed"
	case service == nil:
		o.State = "unknown"
	case !service.Running || service.Removed:
		o.Error = service.Ready().Error()
		o.State = "stopped"
	case service.Daemon(d.Name()).GetState() != apistate.ProcessRunning:
		daemon := service.Daemon(d.Name())
		o.State = cmp.Or(daemon.GetState(), apistate.ProcessStarting)
		o.Error = daemon.GetError()
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING:
		o.State = "draining"
	}
	return o
}

func localDiskTable(w io.Writer, disks []localDiskOut) {
	writeRow(w, "CHUNKSERVER", "STATE", "POOL", "DIRECTORY", "DEVICE", "MODEL", "SERIAL", "USED", "SIZE", "ENCRYPTED")
	for _, d := range disks {
		id := "-"
		used := "-"
		size := "-"
		if d.Chunkserver != 0 {
			id = fmt.Sprint(d.Chunkserver)
		}
		if d.SizeBytes != 0 {
			used, size = format.Size(d.UsedBytes), format.Size(d.SizeBytes)
		}
		writeRow(w, id, d.State, d.Pool, d.Dir, format.OrDash(d.Device), format.OrDash(d.Model), format.OrDash(d.Serial), used, size, format.YesNo(d.Encrypted))
	}
}

// otherDeviceOut is a block device that is not a disk of the machine, in JSON.
type otherDeviceOut struct {
	Device    string `json:"device"`
	SizeBytes int64  `json:"size_bytes"`
	Model     string `json:"model"`
	Serial    string `json:"serial"`
	// Usable means that "disk add" may take the device. Otherwise Reason says why not.
	Usable bool   `json:"usable"`
	Reason string `json:"reason"`
	// Formatted means that ashlar has formatted the device, which may hold a chunkserver's data.
	Formatted bool `json:"formatted"`
	// UnknownData means that the device has no known signature, but is not blank.
	UnknownData bool `json:"unknown_data"`
}

// diskListOut is the result of "disk list --local" in JSON.
type diskListOut struct {
	Disks   []localDiskOut   `json:"disks"`
	Devices []otherDeviceOut `json:"devices"`
}

func (o diskListOut) table(w io.Writer) {
	if len(o.Disks) == 0 {
		writeRow(w, "This machine has no disks.")
	} else {
		localDiskTable(w, o.Disks)
	}
	for _, d := range o.Disks {
		if d.Error != "" {
			writeRow(w, d.Dir+": "+d.Error)
		}
	}
	if len(o.Devices) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "OTHER DEVICE", "SIZE", "MODEL", "SERIAL", "USABLE")
	for _, d := range o.Devices {
		usable := "yes, with --format"
		switch {
		case !d.Usable:
			usable = "no: " + d.Reason
		case d.UnknownData:
			usable = "has unknown data, so --format needs --erase"
		case d.Formatted:
			usable = "formatted by ashlar; adding it keeps its data"
		}
		writeRow(w, d.Device, format.Size(uint64(d.SizeBytes)), format.OrDash(d.Model), format.OrDash(d.Serial), usable)
	}
}

// printLocalDisks prints the disks and devices of this machine. ask adds what the cluster knows about the disks.
func (inv *invocation) printLocalDisks(ctx context.Context, ask bool) error {
	o := diskListOut{Disks: []localDiskOut{}, Devices: []otherDeviceOut{}}
	var used []string
	if cfg, err := machine.Load(machine.DefaultFile); err == nil && len(cfg.Disks) > 0 {
		service, err := machine.Status(cfg)
		if err != nil {
			inv.Err.Note("The state of the chunkservers is unknown: %v", err)
		}
		var cluster *metav1.ClusterStatusReply
		if ask {
			cluster, err = inv.ownCluster().Status(ctx, cfg, min(inv.Timeout, listClusterTimeout))
			if err != nil && !setup.LacksRights(err) {
				inv.Err.Note("The cluster's status is not available, so this list has only what the machine knows.")
			}
		}
		for _, d := range cfg.Disks {
			disk := disks.Inspect(d.Dir)
			o.Disks = append(o.Disks, newLocalDiskOut(cfg, d, disk, service, cluster))
			used = append(used, disk.Location.Device)
		}
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	devices, err := disks.FreeDevices(ctx)
	if err != nil {
		return err
	}
	for _, d := range devices {
		if !slices.Contains(used, d.Path) {
			o.Devices = append(o.Devices, otherDeviceOut{d.Path, d.Size, d.Model, d.Serial, d.Unusable == "", d.Unusable, d.Formatted, d.UnknownData})
		}
	}
	return inv.Print(localDisksOut{Local: true, diskListOut: o}, o.table)
}
