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

// disk is a chunkserver in a table.
type disk struct {
	*metav1.Chunkserver
	Name    string
	Badge   badge
	Figures *metav1.Figures
	// Listed is nil unless the page has called listDisks, and the metaserver has that call.
	Listed *metav1.Disk
}

func (d disk) share() float64 { return float64(d.GetUsed()) / float64(max(d.GetCapacity(), 1)) }

// URL returns the address of the disk's page.
func (d disk) URL() string { return diskAddress(d.GetId()) }

// Serials returns the serial numbers of the drives below the disk.
func (d disk) Serials() (out []string) {
	for _, drive := range d.GetLocation().GetDrives() {
		if drive.GetSerial() != "" {
			addOnce(&out, drive.GetSerial())
		}
	}
	return out
}

// Models returns the models of the drives below the disk.
func (d disk) Models() (out []string) {
	for _, drive := range d.GetLocation().GetDrives() {
		if drive.GetModel() != "" {
			addOnce(&out, drive.GetModel())
		}
	}
	return out
}

// Health returns the worst health of the drives below the disk.
func (d disk) Health() driveHealth {
	worst := apistate.WorstDrive(d.Listed.GetDrives())
	if worst.GetState() != d.Listed.GetHealth() { // a drive has not reported
		return driveHealth{}
	}
	return driveHealth{worst}
}

// Troubled reports whether the disk or one of its drives has a problem.
func (d disk) Troubled() bool { return d.Badge.Severity != "" || d.Health().Bad() }

// Leaving reports whether the disk is being removed.
func (d disk) Leaving() bool { return d.GetRemoving() || d.Listed.GetState() == apistate.DiskRemoving }

// Dead reports whether the disk cannot serve its data.
func (d disk) Dead() bool { return d.Down() || d.GetDiskError() != "" }

// Down reports whether the chunkserver neither sends heartbeats nor serves I/O.
func (d disk) Down() bool { return !serves(d.Chunkserver) }

// Draining reports whether the chunkserver is being drained.
func (d disk) Draining() bool {
	return d.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING
}

func byID(all []*metav1.NamedFigures) map[uint64]*metav1.Figures {
	out := map[uint64]*metav1.Figures{}
	for _, n := range all {
		out[n.GetId()] = n.GetFigures()
	}
	return out
}

func disks(s *metav1.ClusterStatusReply, f *metav1.ShowFiguresReply) (out []disk) {
	figures := byID(f.GetDisks())
	users := map[[2]string]int{}
	device := func(l *metav1.DiskLocation) [2]string { return [2]string{l.GetMachine(), adminapi.DiskDevice(l)} }
	for _, c := range s.GetChunkservers() {
		users[device(c.GetLocation())]++
	}
	for _, c := range s.GetChunkservers() {
		name := diskName(c, users[device(c.GetLocation())] > 1)
		out = append(out, disk{Chunkserver: c, Name: name, Badge: chunkserverState(c, s.GetAlarms()), Figures: figures[c.GetId()]})
	}
	return out
}

// listDisks returns the disks with their health and the statistics in f, which may be nil. It also sets v.diskList.
func (v *visit) listDisks(ctx context.Context, f *metav1.ShowFiguresReply) ([]disk, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	v.diskList, err = v.admin.ListDisks(ctx, &metav1.ListDisksRequest{})
	listed := map[uint64]*metav1.Disk{}
	for _, d := range v.diskList.GetDisks() {
		listed[d.GetId()] = d
	}
	all := disks(s, f)
	for i, d := range all {
		all[i].Listed = listed[d.GetId()]
		switch state := all[i].Listed.GetState(); state {
		case apistate.DiskMissing, apistate.DiskFailed:
			all[i].Badge = badge{state, "critical"}
		case apistate.DiskRemoving:
			all[i].Badge = badge{state, "warning"}
		}
	}
	return all, err
}

// MayManageDisks reports whether the visitor may add, replace and remove disks. The page must have called listDisks.
func (v *visit) MayManageDisks() bool { return v.diskList != nil && v.May("AddDisk") }

// diskName names a disk by its machine and device. shared means that another chunkserver has the same ones, such as the
// disk that this one has replaced.
func diskName(c *metav1.Chunkserver, shared bool) string {
	l := c.GetLocation()
	switch {
	case l.GetMachine() == "":
		return "chunkserver " + text(c.GetId())
	case l.GetDevice() == "":
		return l.GetMachine() + " " + l.GetDir()
	case shared:
		return l.GetMachine() + " " + adminapi.DiskDevice(l) + " #" + text(c.GetId())
	}
	return l.GetMachine() + " " + adminapi.DiskDevice(l)
}

// knownDisk returns the disk with an id, if the status has been fetched.
func (v *visit) knownDisk(id string) (disk, bool) {
	if v.disksByID == nil && v.health != nil {
		v.disksByID = map[string]disk{}
		for _, d := range disks(v.health, nil) {
			v.disksByID[text(d.GetId())] = d
		}
	}
	d, ok := v.disksByID[id]
	return d, ok
}

// diskLabel names the disk with an id after a verb.
func (v *visit) diskLabel(id string) string {
	if d, ok := v.knownDisk(id); ok {
		return d.Label()
	}
	return "chunkserver " + id
}

// Label returns the name of the disk for a title or a button.
func (d disk) Label() string {
	if d.GetLocation().GetMachine() == "" {
		return d.Name
	}
	return "disk " + d.Name
}

// disk returns the disk with an id, as listDisks does.
func (v *visit) disk(ctx context.Context, id string, f *metav1.ShowFiguresReply) (disk, error) {
	all, err := v.listDisks(ctx, f)
	if err != nil {
		return disk{}, err
	}
	if at := slices.IndexFunc(all, func(d disk) bool { return text(d.GetId()) == id }); at >= 0 {
		return all[at], nil
	}
	return disk{}, status.Error(codes.NotFound, "disk not found")
}

func chunkserverState(c *metav1.Chunkserver, alarms []*metav1.Alarm) badge {
	switch {
	case c.GetSilent():
		return badge{"silent", "warning"}
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN:
		return badge{"down", "critical"}
	case c.GetDiskError() != "":
		return badge{"failed", "critical"}
	case c.GetDiskSlow() != "":
		return badge{"slow", "warning"}
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING && c.GetCopysets()+c.GetFormerCopysets() == 0:
		return badge{apistate.DiskDrained, "idle"}
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING:
		return badge{"draining", "warning"}
	}
	for _, a := range alarms {
		if a.GetChunkserver() == c.GetId() {
			return badge{"alarm", a.GetSeverity()}
		}
	}
	return badge{Word: "up"}
}

func disksPage(ctx context.Context, v *visit) (data, error) {
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	all, err := v.listDisks(ctx, f)
	return data{"Status": v.health, "Disks": paged(v, all), "Devices": v.devices("")}, err
}

// drain starts a drain that can finish, or cancels one.
func drain(ctx context.Context, v *visit) (string, error) {
	id, _ := strconv.ParseUint(v.Field("id"), 10, 64) // the metaserver refuses 0
	cancel := v.Field("cancel") != ""
	_, err := v.admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: id, Cancel: cancel, IfPossible: !cancel})
	if cancel {
		return "/disks?done=undrain", err
	}
	return "/disks?done=drain", err
}
