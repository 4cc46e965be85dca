package console

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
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
		own := incidentsWith(s, func(a *metav1.Alarm) bool {
			return a.GetChunkserver() == d.GetId() || m != nil && m.GetState() == apistate.MachineDown && a.GetMachine() == m.GetName()
		})
		return data{"Title": capital(d.Label()), "Disk": d, "Machine": m, "Incidents": own, "Figures": d.Figures, "Charts": v.charts("disk", d.GetId())}, err
	}
	for _, g := range gateways(s, f) {
		if v.Field("kind") == "gateway" && text(g.GetId()) == v.Field("id") {
			m := findMachine(s, func(m machine) bool { return m.runs("gateway", g.GetName()) })
			return data{"Title": capital(titled("gateway", g.GetName())), "Gateway": g, "Machine": m, "Figures": g.Figures, "Charts": v.charts("gateway", g.GetId())}, nil
		}
	}
	return nil, status.Error(codes.NotFound, "gateway not found")
}
