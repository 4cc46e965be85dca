package console

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

func cluster(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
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
	return data{"Status": s, "Diagram": newDiagram(s, hosts, moves), "Moves": tasks}, nil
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
	if v.Limited() && kind != "volume" {
		return chartSet{}
	}
	set, r := v.emptyCharts()
	set.Charts = newCharts(v.c.history.Series(seriesKey{Kind: kind, ID: id}, r, time.Now()), r.Step())
	return set
}

// loadCharts is like charts for the load of a machine. There are none if the machine has not reported it.
func (v *visit) loadCharts(machine string) chartSet {
	set, r := v.emptyCharts()
	if points, latest := v.c.history.Load(machine, r, time.Now()); latest != nil && !v.Limited() {
		set.Charts = newLoadCharts(points, r.Step(), latest)
	}
	return set
}

// emptyCharts returns a set without charts for the time range in the field "range", and that range.
func (v *visit) emptyCharts() (chartSet, timeRange) {
	r := lastMinutes
	other := "day"
	if v.Field("range") == "day" {
		r = lastDay
		other = "minutes"
	}
	return chartSet{Day: r == lastDay, Other: v.With("range", other), StatsError: v.c.statsError.Load()}, r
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
		if err != nil {
			return nil, err
		}
		m := findMachine(s, func(m machine) bool { return m.hasDisk(d.GetId()) })
		own := incidentsWith(s, func(a *metav1.Alarm) bool {
			return a.GetChunkserver() == d.GetId() || m != nil && m.GetState() == apistate.MachineDown && a.GetMachine() == m.GetName()
		})
		return data{
			"Title": format.Capital(d.Label()), "Disk": d, "Machine": m, "Incidents": own, "Figures": d.Figures, "Charts": v.charts("disk", d.GetId()),
			"Scrub": v.scrubState(ctx, d),
		}, nil
	}
	for _, g := range gateways(s, f) {
		if v.Field("kind") == "gateway" && text(g.GetId()) == v.Field("id") {
			m := findMachine(s, func(m machine) bool { return m.runs("gateway", g.GetName()) })
			return data{"Title": format.Capital(titled("gateway", g.GetName())), "Gateway": g, "Machine": m, "Figures": g.Figures, "Charts": v.charts("gateway", g.GetId())}, nil
		}
	}
	return nil, status.Error(codes.NotFound, "gateway not found")
}
