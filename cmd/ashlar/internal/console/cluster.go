package console

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/internal/apistate"
)

// disk is a chunkserver in a table.
type disk struct {
	*metav1.Chunkserver
	Badge   badge
	Figures *metav1.Figures
}

func (d disk) share() float64 { return float64(d.GetUsed()) / float64(max(d.GetCapacity(), 1)) }

// Name returns the one name of a disk, which the command line and the alarms use too.
func (d disk) Name() string { return "chunkserver " + text(d.GetId()) }

// URL returns the address of the disk's page.
func (d disk) URL() string { return diskAddress(d.GetId()) }

// Where splits the summary of the disk's location into the machine with the directory, and the device with the serial numbers.
func (d disk) Where() (out struct{ Dir, Device string }) {
	l := d.GetLocation()
	out.Dir = l.GetSummary()
	if at := strings.Index(out.Dir, ", "+l.GetDevice()); l.GetDevice() != "" && at >= 0 {
		out.Dir, out.Device = out.Dir[:at], out.Dir[at+len(", "):]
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
	for _, c := range s.GetChunkservers() {
		out = append(out, disk{c, chunkserverState(c, s.GetAlarms()), figures[c.GetId()]})
	}
	return out
}

// disk returns the disk with an id. f may be nil.
func (v *visit) disk(ctx context.Context, id string, f *metav1.ShowFiguresReply) (disk, error) {
	s, err := v.status(ctx)
	if err != nil {
		return disk{}, err
	}
	for _, d := range disks(s, f) {
		if text(d.GetId()) == id {
			return d, nil
		}
	}
	return disk{}, status.Error(codes.NotFound, "chunkserver not found")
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

// gateway is a gateway in a table.
type gateway struct {
	*metav1.Gateway
	Badge   badge
	Figures *metav1.Figures
}

// URL returns the address of the gateway's page.
func (g gateway) URL() string { return gatewayAddress(g.GetId()) }

func gateways(s *metav1.ClusterStatusReply, f *metav1.ShowFiguresReply) (out []gateway) {
	figures := byID(f.GetGateways())
	for _, g := range s.GetGateways() {
		b := badge{Word: "up"}
		if !g.GetUp() {
			b = badge{"down", "critical"}
		} else if g.GetCutOff() {
			b = badge{"cut off", "critical"}
		}
		out = append(out, gateway{g, b, figures[g.GetId()]})
	}
	return out
}

func cluster(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasks(ctx)
	if err != nil {
		return nil, err
	}
	tasks = slices.DeleteFunc(tasks, func(p adminapi.Progress) bool { return p.GetKind() != "move" && p.GetTransfer() == nil })
	var moves []*metav1.Task
	for _, p := range tasks {
		if p.GetFromChunkserver() != 0 && p.GetToChunkserver() != 0 {
			moves = append(moves, p.Task)
		}
	}
	return data{"Status": s, "Diagram": newDiagram(s, hosts, moves), "Moves": tasks, "Disks": paged(v, disks(s, f)), "Gateways": gateways(s, f)}, nil
}

// drain starts or cancels a drain, and leads to the page that shows the moves.
func drain(ctx context.Context, v *visit) (string, error) {
	id, _ := strconv.ParseUint(v.Field("id"), 10, 64) // the metaserver refuses 0
	cancel := v.Field("cancel") != ""
	_, err := v.admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: id, Cancel: cancel})
	if cancel {
		return "/cluster?done=undrain", err
	}
	return "/cluster?done=drain", err
}

// chartSet holds the charts of one series.
type chartSet struct {
	Charts []chart
	// Day is set if the charts cover a day. Other is the URL of the other time range.
	Day   bool
	Other string
	// StatsError explains why no statistics arrive. It is empty while they do.
	StatsError any
}

// charts returns the charts of a series. The caller must already have made a call that requires the viewer role,
// and for a volume one that shows it. The other series include the I/O of all volumes, so a limited visitor gets none.
func (v *visit) charts(kind string, id uint64) chartSet {
	r := lastMinutes
	other := "day"
	if v.Field("range") == "day" {
		r = lastDay
		other = "minutes"
	}
	if v.Limited() && kind != "volume" {
		return chartSet{}
	}
	points := v.c.history.Series(seriesKey{Kind: kind, ID: id}, r, time.Now())
	return chartSet{newCharts(points, r.Step()), r == lastDay, v.With("range", other), v.c.statsError.Load()}
}

func diskAddress(id uint64) string    { return address("/charts", "kind", "disk", "id", id) }
func gatewayAddress(id uint64) string { return address("/charts", "kind", "gateway", "id", id) }

// chartsPage shows one gateway or disk.
func chartsPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	if v.Field("kind") == "disk" {
		d, err := v.disk(ctx, v.Field("id"), f)
		m := findMachine(s, func(m machine) bool { return m.hasDisk(d.GetId()) })
		alarms := slices.DeleteFunc(shownAlarms(s), func(a *metav1.Alarm) bool {
			return a.GetChunkserver() != d.GetId() && (m == nil || m.GetState() != apistate.MachineDown || a.GetMachine() != m.GetName())
		})
		return data{"Title": capital(d.Name()), "Disk": d, "Machine": m, "Alarms": alarms, "Figures": d.Figures, "Charts": v.charts("disk", d.GetId())}, err
	}
	for _, g := range gateways(s, f) {
		if v.Field("kind") == "gateway" && text(g.GetId()) == v.Field("id") {
			m := findMachine(s, func(m machine) bool { return m.runs("gateway", g.GetName()) })
			return data{"Title": capital(titled("gateway", g.GetName())), "Gateway": g, "Machine": m, "Figures": g.Figures, "Charts": v.charts("gateway", g.GetId())}, nil
		}
	}
	return nil, status.Error(codes.NotFound, "gateway not found")
}
