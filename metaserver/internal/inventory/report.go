package inventory

import (
	"cmp"
	"net/url"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Limits of a report. The lengths are in bytes.
const (
	daemonsMax     = 256
	systemDisksMax = 8
	wordMax        = 32
	idMax          = 64
	textMax        = 255
	errorMax       = 1024
	offerMax       = 16 << 10
)

// A daemon is failing if it has not run for failingAfter since it exited. It is also failing if it has run and exited
// crashesMax times within crashWindow, until it has not exited for stableAfter.
const (
	failingAfter = 5 * time.Second
	crashesMax   = 3
	crashWindow  = 5 * time.Minute
	stableAfter  = time.Minute
)

// Report is the report of a supervisor with its arrival time. It is never modified.
type Report struct {
	*metav1.ReportMachineRequest
	At time.Time
}

// supervisor is what a machine has reported in this term. It is replaced, never modified.
type supervisor struct {
	Report
	histories map[string]history // by daemon name
}

// history is what the reports have shown of one daemon.
type history struct {
	running  bool
	restarts uint32
	// failed is when the daemon was first reported as failed since it last ran, or zero.
	failed time.Time
	// crashes are the times of the last exits of the running daemon, at most crashesMax.
	crashes []time.Time
	// cause is the last error that was reported with an exit.
	cause string
}

// next returns the history after a report.
func (h history) next(d *metav1.DaemonStatus, now time.Time) history {
	exited := d.GetRestarts() > h.restarts
	if exited && h.running {
		h.crashes = append(slices.Clone(h.crashes[max(len(h.crashes)-crashesMax+1, 0):]), now)
	}
	h.running = d.GetState() == apistate.ProcessRunning
	h.restarts = d.GetRestarts()
	switch {
	case h.running || d.GetState() == apistate.ProcessStopped:
		h.failed = time.Time{}
	case d.GetState() == apistate.ProcessFailed || exited && d.GetError() != "":
		h.failed, h.cause = cmp.Or(h.failed, now), cmp.Or(d.GetError(), h.cause)
	}
	return h
}

func (h history) failing(now time.Time) bool {
	if n := len(h.crashes); n == crashesMax && h.crashes[n-1].Sub(h.crashes[0]) <= crashWindow && now.Sub(h.crashes[n-1]) < stableAfter {
		return true
	}
	return !h.failed.IsZero() && now.Sub(h.failed) >= failingAfter
}

// Report records the report of a machine, which its certificate identifies.
func (v *Inventory) Report(from *trust.Machine, r *metav1.ReportMachineRequest) error {
	switch {
	case from.ID == "":
		return apierr.New(apierr.Precondition, "only a machine with a certificate can report its state: run ashlar setup on it")
	case len(r.GetDaemons()) > daemonsMax:
		return apierr.New(apierr.Exhausted, "the machine has %d daemons, but the limit is %d: remove some of its disks", len(r.GetDaemons()), daemonsMax)
	case proto.Size(r.GetEtcd()) > offerMax:
		return apierr.New(apierr.Exhausted, "the description of the machine's etcd member exceeds %d bytes: check its address", offerMax)
	}
	s := &supervisor{Report{clean(r), v.o.Now()}, map[string]history{}}
	if from.Has(trust.Metaserver) { // a member has access to all metadata
		s.Etcd = r.GetEtcd()
	} else { // administrators enter their passwords at a console
		s.ConsoleUrl = ""
		s.Daemons = slices.DeleteFunc(s.Daemons, func(d *metav1.DaemonStatus) bool { return needsMetaserverRole(d.GetRole()) })
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	old := cmp.Or(v.mu.supervisors[from.ID], &supervisor{})
	for _, d := range s.GetDaemons() {
		s.histories[d.GetName()] = old.histories[d.GetName()].next(d, s.At)
	}
	v.mu.supervisors[from.ID] = s
	return nil
}

// needsMetaserverRole reports whether only a machine with the role metaserver runs a kind of daemon.
func needsMetaserverRole(kind string) bool {
	return kind == string(trust.Metaserver) || kind == "etcd" || kind == "console"
}

// clean returns a copy of a report that is safe to store and display, without its etcd offer.
func clean(r *metav1.ReportMachineRequest) *metav1.ReportMachineRequest {
	out := &metav1.ReportMachineRequest{
		Address: names.Clean(r.GetAddress(), textMax), Zone: names.Clean(r.GetZone(), textMax), Version: names.Clean(r.GetVersion(), textMax),
		ConfigError: names.Clean(r.GetConfigError(), errorMax), Run: names.Clean(r.GetRun(), idMax),
		Installed: cleanInstalled(r.GetInstalled()), Order: cleanStatus(r.GetOrder()), Load: cleanLoad(r.GetLoad()),
	}
	link := names.Clean(r.GetConsoleUrl(), textMax)
	if u, err := url.Parse(link); err == nil && (u.Scheme == "https" || u.Scheme == "http") { // consoles link to it
		out.ConsoleUrl = link
	}
	for _, d := range r.GetSystemDisks()[:min(len(r.GetSystemDisks()), systemDisksMax)] {
		out.SystemDisks = append(out.SystemDisks, &metav1.SystemDisk{
			Dir: names.Clean(d.GetDir(), textMax), Capacity: d.GetCapacity(), Used: min(d.GetUsed(), d.GetCapacity()),
		})
	}
	for _, d := range r.GetDaemons() {
		out.Daemons = append(out.Daemons, &metav1.DaemonStatus{
			Name: names.Clean(d.GetName(), wordMax), Role: names.Clean(d.GetRole(), wordMax), State: names.Clean(d.GetState(), wordMax),
			Error: names.Clean(d.GetError(), errorMax), Restarts: d.GetRestarts(), SinceUnixMs: d.GetSinceUnixMs(),
			Address: names.Clean(d.GetAddress(), textMax), Dir: names.Clean(d.GetDir(), textMax), Version: names.Clean(d.GetVersion(), textMax),
			Handover: cleanHandover(d.GetHandover()),
		})
	}
	return out
}

// cleanLoad returns a copy of a load, which may be nil, in which no part exceeds its whole.
func cleanLoad(l *metav1.MachineLoad) *metav1.MachineLoad {
	if l == nil {
		return nil
	}
	return &metav1.MachineLoad{
		Cpus: l.GetCpus(), CpuBusyPercent: min(l.GetCpuBusyPercent(), 100), CpuIoWaitPercent: min(l.GetCpuIoWaitPercent(), 100),
		MemoryBytes: l.GetMemoryBytes(), MemoryUsedBytes: min(l.GetMemoryUsedBytes(), l.GetMemoryBytes()), SwapUsedBytes: l.GetSwapUsedBytes(),
		ReceivedBytesPerSecond: l.GetReceivedBytesPerSecond(), SentBytesPerSecond: l.GetSentBytesPerSecond(),
	}
}

// Reports returns the latest report of each machine that has sent one in this term, by machine id.
func (v *Inventory) Reports() map[string]Report {
	v.mu.RLock()
	defer v.mu.RUnlock()
	out := make(map[string]Report, len(v.mu.supervisors))
	for id, s := range v.mu.supervisors {
		out[id] = s.Report
	}
	return out
}
