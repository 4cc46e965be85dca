package console

import (
	"context"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// disk is a chunkserver in a table.
type disk struct {
	*metav1.Chunkserver
	Name    string
	Badge   badge
	Figures *metav1.Figures
}

func (d disk) share() float64 { return float64(d.GetUsed()) / float64(max(d.GetCapacity(), 1)) }

// URL returns the address of the disk's page.
func (d disk) URL() string { return diskAddress(d.GetId()) }

// Serials returns the serial numbers of the drives below the disk.
func (d disk) Serials() (out []string) {
	for _, drive := range d.GetLocation().GetDrives() {
		if drive.GetSerial() != "" {
			out = append(out, drive.GetSerial())
		}
	}
	return out
}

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
	device := func(l *metav1.DiskLocation) [2]string { return [2]string{l.GetMachine(), l.GetDevice()} }
	for _, c := range s.GetChunkservers() {
		users[device(c.GetLocation())]++
	}
	for _, c := range s.GetChunkservers() {
		out = append(out, disk{c, diskName(c, users[device(c.GetLocation())] > 1), chunkserverState(c, s.GetAlarms()), figures[c.GetId()]})
	}
	return out
}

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
		return l.GetMachine() + " " + l.GetDevice() + " #" + text(c.GetId())
	}
	return l.GetMachine() + " " + l.GetDevice()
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

// disk returns the disk with an id and its statistics. f may be nil.
func (v *visit) disk(ctx context.Context, id string, f *metav1.ShowFiguresReply) (disk, error) {
	if _, err := v.status(ctx); err != nil {
		return disk{}, err
	}
	d, ok := v.knownDisk(id)
	if !ok {
		return disk{}, status.Error(codes.NotFound, "disk not found")
	}
	d.Figures = byID(f.GetDisks())[d.GetId()]
	return d, nil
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
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	return data{"Status": s, "Disks": paged(v, disks(s, f))}, err
}

// drain starts or cancels a drain.
func drain(ctx context.Context, v *visit) (string, error) {
	id, _ := strconv.ParseUint(v.Field("id"), 10, 64) // the metaserver refuses 0
	cancel := v.Field("cancel") != ""
	_, err := v.admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: id, Cancel: cancel})
	if cancel {
		return "/disks?done=undrain", err
	}
	return "/disks?done=drain", err
}
