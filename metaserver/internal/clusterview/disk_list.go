package clusterview

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Serves reports whether a chunkserver runs with a working disk.
func Serves(c topology.Chunkserver) bool { return (c.Up || c.Silent) && c.DiskError == "" }

// DiskReport returns the current report of a machine's disk agent, or nil.
func (p *View) DiskReport(m *metav1.Machine) *metav1.ReportDisksRequest {
	if r := p.diskReports()[m.GetId()]; r != nil {
		return r.ReportDisksRequest
	}
	return nil
}

// ReportedDisk returns what the disk agent of a chunkserver's own machine reports about its disk, or nil.
func (p *View) ReportedDisk(c topology.Chunkserver) (found *metav1.ReportedDisk) {
	for _, d := range p.DiskReport(p.MachineOf(c.ID)).GetDisks() {
		if d.GetChunkserver() == uint64(c.ID) {
			return d
		}
		if d.GetChunkserver() == 0 && c.Successor == 0 && c.Location != nil && d.GetDir() == c.Location.Dir {
			found = d
		}
	}
	return found
}

// DiskMissing reports whether the machine of a chunkserver says that it does not have the disk.
func (p *View) DiskMissing(c topology.Chunkserver) bool {
	d := p.ReportedDisk(c)
	return !Serves(c) && d.GetMissing() && d.GetError() == ""
}

// DiskIntact reports whether the disk of a chunkserver works. The chunkserver may be stopped or restarting.
func (p *View) DiskIntact(c topology.Chunkserver) bool {
	if Serves(c) {
		return true
	}
	d := p.ReportedDisk(c)
	failing := slices.ContainsFunc(p.MachineOf(c.ID).GetKnownDaemons(), func(k *metav1.MachineDaemon) bool {
		return k.GetChunkserver() == uint64(c.ID) && (k.GetFailing() || k.GetState() == apistate.DaemonFailed)
	})
	return d.GetChunkserver() != 0 && !d.GetMissing() && d.GetError() == "" && c.DiskError == "" && !failing
}

// Disk converts the disk of a chunkserver to its API message.
func (p *View) Disk(c topology.Chunkserver) *metav1.Disk {
	reported := p.ReportedDisk(c)
	out := &metav1.Disk{
		Id: uint64(c.ID), Machine: p.MachineOf(c.ID).GetName(), State: p.diskState(c), Pool: c.Pool, Capacity: c.Capacity, Used: c.Used,
		UsageUnknown: usageUnknown(c), Location: locationMessage(c.Location), Copysets: uint32(c.Copysets), Releasable: c.Removing,
		Managed: reported != nil, Erase: c.Erase, Error: cmp.Or(reported.GetError(), apistate.DiskCause(c.DiskError)),
		Irreplaceable: p.irreplaceable()[c.ID],
	}
	out.Machine = cmp.Or(out.GetMachine(), out.GetLocation().GetMachine())
	switch {
	case c.BeingRemoved():
		out.State = apistate.DiskRemoving
	case p.DiskMissing(c):
		out.State = apistate.DiskMissing
	case !Serves(c) && reported.GetError() != "":
		out.State = apistate.DiskFailed
	}
	out.Drives, out.Health = p.DriveHealth(c)
	return out
}

// findIrreplaceable returns the disks with data that the others cannot rebuild now: no other working disk has it, or the disk
// itself does not work and too few others do.
func (p *View) findIrreplaceable() map[layout.ChunkserverID]bool {
	out := map[layout.ChunkserverID]bool{}
	for _, c := range p.Cluster.Copysets {
		voters, working := 0, 0
		for _, peer := range c.Record.Peers {
			if peer.Role != placement.Voter {
				continue
			}
			voters++
			if Serves(p.Servers[peer.Chunkserver]) {
				working++
			}
		}
		for _, peer := range c.Record.Peers {
			serves := Serves(p.Servers[peer.Chunkserver])
			if peer.Role == placement.Voter && (serves && working == 1 || !serves && working <= voters/2 && !c.Quorum) {
				out[peer.Chunkserver] = true
			}
		}
	}
	return out
}

// DriveHealth returns the health of the drives below a chunkserver's disk, and the worst of their states.
func (p *View) DriveHealth(c topology.Chunkserver) (drives []*metav1.DriveHealth, worst string) {
	if c.Location == nil || len(c.Location.Drives) == 0 {
		return nil, apistate.DriveUnknown
	}
	complete := true
	for _, drive := range c.Location.Drives {
		h := p.healthOf(c, drive)
		complete = complete && h != nil
		if h != nil && !slices.Contains(drives, h) { // the paths of a multipath device repeat
			drives = append(drives, h)
		}
	}
	if h := apistate.WorstDrive(drives); complete || apistate.NeedsReplacement(h) {
		return drives, h.GetState()
	}
	return drives, apistate.DriveUnknown
}

// healthOf returns the health of one drive of a chunkserver, or nil. SMART and the kernel may disagree about the serial
// number. The device name helps only while the chunkserver is up, because another drive can get that name afterwards.
func (p *View) healthOf(c topology.Chunkserver, drive blockdev.Drive) (found *metav1.DriveHealth) {
	running := c.Up && !p.ReportedDisk(c).GetMissing()
	for _, h := range p.DiskReport(p.MachineOf(c.ID)).GetDrives() {
		if running && h.GetDevice() == drive.Device {
			return h
		}
		if drive.Serial != "" && h.GetSerial() == drive.Serial {
			found = h
		}
	}
	return found
}

// Devices returns the block devices of a machine that are not in use as disks, sorted by path.
func (p *View) Devices(m *metav1.Machine) (out []*metav1.OtherDevice) {
	r := p.DiskReport(m)
	for _, d := range r.GetDevices() {
		d = proto.CloneOf(d)
		d.Machine = m.GetName()
		if i := slices.IndexFunc(r.GetDrives(), func(h *metav1.DriveHealth) bool { return h.GetDevice() == d.GetDevice() }); i >= 0 {
			d.Health = r.GetDrives()[i]
		}
		out = append(out, d)
	}
	slices.SortFunc(out, func(a, b *metav1.OtherDevice) int { return cmp.Compare(a.GetDevice(), b.GetDevice()) })
	return out
}

// DeviceWith returns a device that has the data of a chunkserver and is not in use as a disk, or nil.
func (p *View) DeviceWith(id layout.ChunkserverID) *metav1.OtherDevice {
	has := func(d *metav1.OtherDevice) bool { return d.GetChunkserver() == uint64(id) }
	for _, m := range p.Machines() {
		if id != 0 && slices.ContainsFunc(p.DiskReport(m).GetDevices(), has) {
			devices := p.Devices(m)
			return devices[slices.IndexFunc(devices, has)]
		}
	}
	return nil
}

// DiskList returns the disks and the other devices of all machines.
func (p *View) DiskList() *metav1.ListDisksReply {
	out := &metav1.ListDisksReply{}
	for _, c := range p.Cluster.Chunkservers {
		out.Disks = append(out.Disks, p.Disk(c))
	}
	slices.SortStableFunc(out.GetDisks(), func(a, b *metav1.Disk) int { return cmp.Compare(a.GetMachine(), b.GetMachine()) })
	for _, m := range p.Machines() {
		out.Devices = append(out.Devices, p.Devices(m)...)
		for _, e := range p.DiskReport(m).GetErasures() {
			e = proto.CloneOf(e)
			e.Machine = m.GetName()
			out.Erasures = append(out.Erasures, e)
		}
		if p.DiskReport(m) == nil && slices.Contains(m.GetRoles(), RoleChunkserver) {
			out.SilentMachines = append(out.SilentMachines, m.GetName())
		}
	}
	return out
}
