package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// driveHealthOut is the health of a drive in JSON. See metav1.DriveHealth for the fields. A value that the drive does
// not report is null.
type driveHealthOut struct {
	Device             string  `json:"device"`
	Model              string  `json:"model"`
	Serial             string  `json:"serial"`
	State              string  `json:"state"`
	Reason             string  `json:"reason"`
	WearPercent        *uint32 `json:"wear_percent"`
	TemperatureCelsius *int32  `json:"temperature_celsius"`
	MediaErrors        *uint64 `json:"media_errors"`
	ReallocatedSectors *uint64 `json:"reallocated_sectors"`
	PendingSectors     *uint64 `json:"pending_sectors"`
	PowerOnHours       *uint64 `json:"power_on_hours"`
	ReadUnixMs         int64   `json:"read_unix_ms"`
}

// newDriveHealthOut returns nil for nil.
var newDriveHealthOut = converter[*metav1.DriveHealth, *driveHealthOut]()

// clusterDiskOut is a disk of any machine in JSON. See metav1.Disk for the fields.
type clusterDiskOut struct {
	ID            uint64            `json:"id"`
	Machine       string            `json:"machine"`
	State         string            `json:"state"`
	Error         string            `json:"error"`
	Pool          string            `json:"pool"`
	Dir           string            `json:"dir"`
	Device        string            `json:"device"`
	Model         string            `json:"model"`
	Serial        string            `json:"serial"`
	Encrypted     bool              `json:"encrypted"`
	UsedBytes     uint64            `json:"used_bytes"`
	CapacityBytes uint64            `json:"capacity_bytes"`
	UsageUnknown  bool              `json:"usage_unknown"`
	Health        string            `json:"health"`
	Drives        []*driveHealthOut `json:"drives"`
}

func newClusterDiskOut(d *metav1.Disk) clusterDiskOut {
	l := d.GetLocation()
	drives := blockdev.Location{Drives: collect(l.GetDrives(), func(drive *metav1.Drive) blockdev.Drive {
		return blockdev.Drive{Model: drive.GetModel(), Serial: drive.GetSerial()}
	})}
	return clusterDiskOut{
		ID: d.GetId(), Machine: d.GetMachine(), State: d.GetState(), Error: d.GetError(), Pool: d.GetPool(), Dir: l.GetDir(), Device: adminapi.DiskDevice(l),
		Model: drives.Models(), Serial: drives.Serials(), Encrypted: l.GetEncrypted(), UsedBytes: d.GetUsed(), CapacityBytes: d.GetCapacity(),
		UsageUnknown: d.GetUsageUnknown(), Health: d.GetHealth(), Drives: collect(d.GetDrives(), newDriveHealthOut),
	}
}

// highest formats the highest value that any of some drives reports, or a dash.
func highest[T uint32 | int32](drives []*driveHealthOut, unit string, field func(*driveHealthOut) *T) string {
	var values []T
	for _, d := range drives {
		if d != nil && field(d) != nil {
			values = append(values, *field(d))
		}
	}
	if len(values) == 0 {
		return "-"
	}
	return fmt.Sprint(slices.Max(values), unit)
}

func wearText(drives ...*driveHealthOut) string {
	return highest(drives, "%", func(d *driveHealthOut) *uint32 { return d.WearPercent })
}

func clusterDiskTable(w io.Writer, disks []clusterDiskOut) {
	writeRow(w, "ID", "MACHINE", "DEVICE", "MODEL", "SERIAL", "STATE", "HEALTH", "WEAR", "TEMP", "USED", "CAPACITY", "POOL", "ENCRYPTED")
	for _, d := range disks {
		device := d.Device
		if device == "" {
			device = d.Dir
		}
		temperature := highest(d.Drives, "°C", func(d *driveHealthOut) *int32 { return d.TemperatureCelsius })
		writeRow(w, d.ID, format.OrDash(d.Machine), format.OrDash(device), format.OrDash(d.Model), format.OrDash(d.Serial), d.State, d.Health,
			wearText(d.Drives...), temperature, adminapi.SizeText(d.UsedBytes, d.UsageUnknown), adminapi.SizeText(d.CapacityBytes, d.UsageUnknown),
			d.Pool, format.YesNo(d.Encrypted))
	}
}

// clusterDeviceOut is a device that is not a disk, in JSON. See metav1.OtherDevice for the fields.
type clusterDeviceOut struct {
	Machine   string `json:"machine"`
	Device    string `json:"device"`
	SizeBytes uint64 `json:"size_bytes"`
	Model     string `json:"model"`
	Serial    string `json:"serial"`
	Free      bool   `json:"free"`
	Reason    string `json:"reason"`
	// UnknownData means that the drive is not free only because it has data without a known signature.
	UnknownData bool `json:"unknown_data"`
	// Disk is the ID of the disk whose data is on the device, or 0.
	Disk uint64 `json:"disk" from:"Chunkserver"`
	// Health is null if the drive has reported none.
	Health *driveHealthOut `json:"health"`
}

var newClusterDeviceOut = converter[*metav1.OtherDevice, clusterDeviceOut]()

// clusterDisksOut is the result of "disk list" in JSON.
type clusterDisksOut struct {
	// Local is false. See localDisksOut.
	Local          bool               `json:"local"`
	Disks          []clusterDiskOut   `json:"disks"`
	Devices        []clusterDeviceOut `json:"devices"`
	SilentMachines []string           `json:"silent_machines"`
}

// localDisksOut is the result of "disk list" in JSON, if it has only this machine.
type localDisksOut struct {
	// Local is true.
	Local bool `json:"local"`
	diskListOut
}

// table prints the disks and the free drives. With all, it also prints the other devices.
func (o clusterDisksOut) table(w io.Writer, all bool) {
	if len(o.Disks) == 0 {
		writeRow(w, "The cluster has no disks.")
	} else {
		clusterDiskTable(w, o.Disks)
	}
	for _, d := range o.Disks {
		if d.Error != "" {
			writeRow(w, fmt.Sprintf("Disk %d: %s", d.ID, d.Error))
		}
		for _, h := range d.Drives {
			if h.State == apistate.DriveWorn || h.State == apistate.DriveFailing {
				writeRow(w, fmt.Sprintf("Disk %d: the drive %s %s.", d.ID, h.Device, h.Reason))
			}
		}
	}
	o.freeTable(w)
	o.otherTable(w, all)
	if len(o.SilentMachines) > 0 {
		writeRow(w)
		writeRow(w, "Health and free drives are unknown on "+strings.Join(o.SilentMachines, ", ")+": no disk agent reports (systemctl status ashlar-disks).")
	}
}

func (o clusterDisksOut) freeTable(w io.Writer) {
	free := slices.DeleteFunc(slices.Clone(o.Devices), func(d clusterDeviceOut) bool { return !d.Free })
	if len(free) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "FREE DRIVE", "MACHINE", "MODEL", "SERIAL", "SIZE", "HEALTH", "WEAR")
	for _, d := range free {
		health := apistate.DriveUnknown
		if d.Health != nil {
			health = d.Health.State
		}
		writeRow(w, d.Device, d.Machine, format.OrDash(d.Model), format.OrDash(d.Serial), format.Size(d.SizeBytes), health, wearText(d.Health))
	}
}

// otherTable prints the devices that are not free: all, or those with data of the cluster or unknown data.
func (o clusterDisksOut) otherTable(w io.Writer, all bool) {
	others := slices.DeleteFunc(slices.Clone(o.Devices), func(d clusterDeviceOut) bool { return d.Free || !all && d.Disk == 0 && !d.UnknownData })
	if len(others) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "OTHER DEVICE", "MACHINE", "MODEL", "SERIAL", "SIZE", "NOT FREE BECAUSE IT")
	for _, d := range others {
		writeRow(w, d.Device, d.Machine, format.OrDash(d.Model), format.OrDash(d.Serial), format.Size(d.SizeBytes), d.Reason)
	}
}

func diskList() *cobra.Command {
	var all, local bool
	c := newCommand("list", "List the disks of all machines with their health, and the free drives", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			if local {
				return inv.printLocalDisks(ctx, true)
			}
			ask := ctx
			own := inv.usesOwnCluster()
			if own && !inv.command.Flag("timeout").Changed {
				var cancel context.CancelFunc
				ask, cancel = context.WithTimeout(ctx, listClusterTimeout)
				defer cancel()
			}
			r, err := inv.listDisks(ask)
			if why := whyLocal(inv, err); own && why != "" {
				inv.Err.Note("%s, so this list has only the disks and devices of this machine.", why)
				return inv.printLocalDisks(ctx, !isOutage(err))
			}
			if err != nil {
				return err
			}
			o := clusterDisksOut{
				Disks: collect(r.GetDisks(), newClusterDiskOut), Devices: collect(r.GetDevices(), newClusterDeviceOut), SilentMachines: orEmpty(r.GetSilentMachines()),
			}
			return inv.Print(o, func(w io.Writer) { o.table(w, all) })
		})
	c.Long = c.Short + `.

STATE is ok, slow, failed, missing (its machine does not find it), down,
draining, drained, removing, replaced or unknown. HEALTH is what SMART says of
the drive: ok, worn, failing or unknown. WEAR is the used part of an SSD's rated
life. The JSON output also has the drive's errors. A disk that is missing or down
shows the device, model and serial number that it last had.

A free drive is unused and blank, so "ashlar disk add SERIAL" takes it. A drive
with unknown data is not free, and is formatted only with --erase.

On a machine that is not set up, or whose cluster does not respond, the command
lists the disks and devices of this machine instead. Run it as root then. In
JSON, "local" is true for such a list.`
	c.Example = "  ashlar disk list\n  ashlar disk list --all"
	c.Flags().BoolVar(&all, "all", false, "also list the devices that are not free, with the reason")
	c.Flags().BoolVar(&local, "local", false, "list only what this machine knows about its own disks and devices")
	return c
}

// usesOwnCluster reports whether the command calls the cluster of this machine, and not one that the user has chosen.
func (inv *invocation) usesOwnCluster() bool {
	_, given := metaAddresses(inv.command)
	chosen := given || inv.Console || inv.command.Flag("context").Changed || inv.command.Flag("identity-dir").Changed
	return !chosen && (inv.Identity == nil || isSetUp())
}

// whyLocal returns the beginning of a sentence if an error of ListDisks leaves the list of this machine, and "" otherwise.
func whyLocal(inv *invocation, err error) string {
	switch {
	case inv.NoCredentials != nil, setup.LacksRights(err):
		return "The cluster needs a user's token here (ashlar context add)"
	case isOutage(err):
		return "No cluster responds"
	}
	return ""
}
