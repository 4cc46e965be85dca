package console

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
)

// disk is a chunkserver in a table.
type disk struct {
	*metav1.Chunkserver
	Badge   badge
	Figures *metav1.Figures
}

func (d disk) share() float64 { return float64(d.GetUsed()) / float64(max(d.GetCapacity(), 1)) }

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

func (v *visit) disks(s *metav1.ClusterStatusReply, f *metav1.ShowFiguresReply) (out []disk) {
	figures := byID(f.GetDisks())
	for _, c := range s.GetChunkservers() {
		d := disk{Chunkserver: c, Figures: figures[c.GetId()]}
		d.Badge.Word, d.Badge.Severity = chunkserverState(c, s.GetAlarms())
		out = append(out, d)
	}
	return out
}

// gateway is a gateway in a table.
type gateway struct {
	*metav1.Gateway
	Badge   badge
	Figures *metav1.Figures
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
	paths := map[string][]string{}
	for _, h := range hosts {
		paths[h.Name] = h.Gateways
	}
	var gateways []gateway
	figures := byID(f.GetGateways())
	for _, g := range s.GetGateways() {
		b := badge{Word: "up"}
		if !g.GetUp() {
			b = badge{"down", "critical"}
		} else if g.GetCutOff() {
			b = badge{"cut off", "critical"}
		}
		gateways = append(gateways, gateway{g, b, figures[g.GetId()]})
	}
	return data{"Status": s, "Diagram": newDiagram(s, paths, moves), "Moves": tasks, "Disks": paged(v, v.disks(s, f)), "Gateways": gateways}, nil
}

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

// charts returns the charts of a series. The caller must already have made a call that requires the viewer role.
func (v *visit) charts(kind string, id uint64) chartSet {
	r, other := lastMinutes, "day"
	if v.Field("range") == "day" {
		r, other = lastDay, "minutes"
	}
	points := v.c.history.Series(seriesKey{Kind: kind, ID: id}, r, time.Now())
	return chartSet{newCharts(points, r.Step()), r == lastDay, v.With("range", other), v.c.statsError.Load()}
}

// chartsPage shows one gateway or disk.
func chartsPage(ctx context.Context, v *visit) (data, error) {
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	kind := v.Field("kind")
	for _, n := range map[string][]*metav1.NamedFigures{"gateway": f.GetGateways(), "disk": f.GetDisks()}[kind] {
		if text(n.GetId()) != v.Field("id") {
			continue
		}
		title := "Gateway " + n.GetName()
		if kind == "disk" {
			title = fmt.Sprintf("Disk of chunkserver %d", n.GetId())
		}
		return data{"Title": title, "Disk": kind == "disk", "Figures": n.GetFigures(), "Charts": v.charts(kind, n.GetId())}, nil
	}
	return nil, status.Error(codes.NotFound, "gateway or disk not found")
}
