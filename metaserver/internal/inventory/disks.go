package inventory

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// devicesMax bounds the devices and the drives of a report, and orderStatesMax its additions.
	devicesMax     = 512
	orderStatesMax = 64
	// diskReportLife is how long the report of a disk agent counts. It outlasts a restart of the agent.
	diskReportLife = 15 * time.Second
	// sightMin is how long a machine must have seen a disk before it may use it. By then every other machine that sees
	// the disk has said so.
	sightMin = 5 * time.Second
)

// Disks holds the reports of the disk agents, and the drives that they should add. It is safe for concurrent use, and
// takes no other lock.
type Disks struct {
	v *Inventory

	mu struct {
		sync.Mutex
		reports   map[string]*DiskReport // by machine id
		additions map[string]*addition   // by id
	}
}

// DiskReport is the report of a disk agent. It is never modified.
type DiskReport struct {
	*metav1.ReportDisksRequest
	at time.Time
	// seen has the disks that are plugged into the machine, each with the time since which all its reports have said so.
	seen map[layout.ChunkserverID]time.Time
}

func newDisks(v *Inventory) *Disks {
	d := &Disks{v: v}
	d.mu.reports = map[string]*DiskReport{}
	d.mu.additions = map[string]*addition{}
	return d
}

func (r *DiskReport) current(now time.Time) bool { return r != nil && now.Sub(r.at) <= diskReportLife }

// Named returns the chunkservers that the report names, in any order.
func (r *DiskReport) Named() []layout.ChunkserverID {
	ids := slices.Collect(maps.Keys(r.seen))
	for _, d := range r.GetDisks() {
		if d.GetMissing() && d.GetChunkserver() != 0 {
			ids = append(ids, layout.ChunkserverID(d.GetChunkserver()))
		}
	}
	return ids
}

// Report records the report of a machine's disk agent, and returns it as recorded.
func (d *Disks) Report(from *trust.Machine, request *metav1.ReportDisksRequest) (*DiskReport, error) {
	if from.ID == "" {
		return nil, apierr.New(apierr.Precondition, "only a machine with a certificate can report its disks: run ashlar setup on it")
	}
	r := &DiskReport{ReportDisksRequest: cleanDisks(request), seen: map[layout.ChunkserverID]time.Time{}}
	d.mu.Lock()
	defer d.mu.Unlock()
	r.at = d.v.o.Now()
	var before map[layout.ChunkserverID]time.Time
	if old := d.mu.reports[from.ID]; old.current(r.at) {
		before = old.seen
	}
	see := func(number uint64) {
		if id := layout.ChunkserverID(number); id != 0 {
			r.seen[id] = cmp.Or(before[id], r.at)
		}
	}
	for _, disk := range r.GetDisks() {
		if !disk.GetMissing() {
			see(disk.GetChunkserver())
		}
	}
	for _, device := range r.GetDevices() {
		see(device.GetChunkserver())
	}
	d.mu.reports[from.ID] = r
	d.takeStatesLocked(from.ID, r)
	return r, nil
}

// Current returns the report of each disk agent that is reporting, by machine id.
func (d *Disks) Current() map[string]*DiskReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.v.o.Now()
	out := maps.Clone(d.mu.reports)
	maps.DeleteFunc(out, func(_ string, r *DiskReport) bool { return !r.current(now) })
	return out
}

// Settled reports whether the term is old enough for every running disk agent to have reported.
func (d *Disks) Settled() bool { return d.v.o.Now().Sub(d.v.began) > sightMin }

// Expected reports whether the term is so new that the first report of a machine's agent may still come. After a failover
// under load, that can take longer than Settled allows.
func (d *Disks) Expected(machine string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.reports[machine] == nil && d.v.o.Now().Sub(d.v.began) < 2*diskReportLife
}

// Sight reports whether a machine has seen a disk for long enough to use it. It also returns the id of another machine
// that sees the disk, or "". A machine that has fallen silent still counts if both saw the disk at the same time: they
// share a shelf or have copies, and it may only be cut off.
func (d *Disks) Sight(machine string, id layout.ChunkserverID) (steady bool, other string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.v.o.Now()
	since := now
	if own := d.mu.reports[machine]; own.current(now) {
		since = cmp.Or(own.seen[id], now)
	}
	for name, r := range d.mu.reports {
		_, sees := r.seen[id]
		if name != machine && sees && (r.current(now) || !r.at.Before(since)) {
			other = max(other, name)
		}
	}
	return now.Sub(since) >= sightMin, other
}

// Configured implements topology.DiskAgents.
func (d *Disks) Configured(id layout.ChunkserverID) bool {
	return d.anyReport(func(r *DiskReport) bool {
		return slices.ContainsFunc(r.GetDisks(), func(disk *metav1.ReportedDisk) bool { return disk.GetChunkserver() == uint64(id) })
	})
}

// Seen implements topology.DiskAgents.
func (d *Disks) Seen(id layout.ChunkserverID) bool {
	return d.anyReport(func(r *DiskReport) bool { return !r.seen[id].IsZero() })
}

func (d *Disks) anyReport(has func(*DiskReport) bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.v.o.Now()
	for _, r := range d.mu.reports {
		if r.current(now) && has(r) {
			return true
		}
	}
	return false
}

// keepOnly forgets the last reports of machines that are gone.
func (d *Disks) keepOnly(machines map[string]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.v.o.Now()
	maps.DeleteFunc(d.mu.reports, func(id string, r *DiskReport) bool { return !machines[id] && !r.current(now) })
}

func firstOf[T any](all []T, n int) []T { return all[:min(len(all), n)] }

// cleanDisks returns a copy of a report that is safe to keep and display.
func cleanDisks(r *metav1.ReportDisksRequest) *metav1.ReportDisksRequest {
	out := &metav1.ReportDisksRequest{}
	for _, d := range firstOf(r.GetDisks(), daemonsMax) {
		out.Disks = append(out.Disks, &metav1.ReportedDisk{
			Dir: names.Clean(d.GetDir(), textMax), Chunkserver: d.GetChunkserver(), Missing: d.GetMissing(), Error: names.Clean(d.GetError(), errorMax),
			Key: cleanKey(d.GetKey()), Uuid: names.Clean(d.GetUuid(), idMax),
		})
	}
	// The devices with the cluster's data must not be cut off: they keep other machines from using them.
	devices := slices.Clone(r.GetDevices())
	slices.SortStableFunc(devices, func(a, b *metav1.OtherDevice) int { return cmp.Compare(b.GetChunkserver(), a.GetChunkserver()) })
	for _, d := range firstOf(devices, devicesMax) {
		out.Devices = append(out.Devices, &metav1.OtherDevice{
			Device: names.Clean(d.GetDevice(), textMax), Size: d.GetSize(), Model: names.Clean(d.GetModel(), textMax),
			Serial: names.Clean(d.GetSerial(), textMax), Free: d.GetFree(), Reason: names.Clean(d.GetReason(), errorMax), Chunkserver: d.GetChunkserver(),
			Uuid: names.Clean(d.GetUuid(), idMax), UnknownData: d.GetUnknownData(), Part: d.GetPart(),
		})
	}
	for _, d := range firstOf(r.GetDrives(), devicesMax) {
		out.Drives = append(out.Drives, cleanHealth(d))
	}
	for _, a := range firstOf(r.GetAdditions(), orderStatesMax) {
		out.Additions = append(out.Additions, cleanAddition(a))
	}
	for _, e := range firstOf(r.GetErasures(), devicesMax) {
		out.Erasures = append(out.Erasures, &metav1.DriveErasure{
			Disk: e.GetDisk(), Device: names.Clean(e.GetDevice(), textMax), Serial: names.Clean(e.GetSerial(), textMax), State: names.Clean(e.GetState(), wordMax),
			DoneBytes: e.GetDoneBytes(), TotalBytes: e.GetTotalBytes(), Error: names.Clean(e.GetError(), errorMax),
		})
	}
	return out
}

func cleanKey(k *metav1.DiskKeyState) *metav1.DiskKeyState {
	if k == nil {
		return nil
	}
	return &metav1.DiskKeyState{
		Uuid: names.Clean(k.GetUuid(), idMax), PassphraseId: names.Clean(k.GetPassphraseId(), idMax),
		DiskKeysId: names.Clean(k.GetDiskKeysId(), idMax), Error: names.Clean(k.GetError(), errorMax),
	}
}

func cleanHealth(d *metav1.DriveHealth) *metav1.DriveHealth {
	out := proto.CloneOf(d)
	out.ProtoReflect().SetUnknown(nil)
	out.Device = names.Clean(d.GetDevice(), textMax)
	out.Model = names.Clean(d.GetModel(), textMax)
	out.Serial = names.Clean(d.GetSerial(), textMax)
	out.Reason = names.Clean(d.GetReason(), textMax)
	if !slices.Contains(apistate.DriveStates, d.GetState()) {
		out.State = apistate.DriveUnknown
	}
	return out
}

func cleanAddition(a *metav1.DiskOrderStatus) *metav1.DiskOrderStatus {
	const warningsMax = 8
	out := &metav1.DiskOrderStatus{
		Id: names.Clean(a.GetId(), idMax), State: names.Clean(a.GetState(), wordMax), Step: names.Clean(a.GetStep(), textMax),
		Error: names.Clean(a.GetError(), errorMax), Chunkserver: a.GetChunkserver(),
	}
	for _, w := range firstOf(a.GetWarnings(), warningsMax) {
		out.Warnings = append(out.Warnings, names.Clean(w, errorMax))
	}
	return out
}
