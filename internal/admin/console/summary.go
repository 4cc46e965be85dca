package console

import (
	"cmp"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// figure is a tile at the top of the overview.
type figure struct {
	Name, URL     string
	Value, Detail string
	// Severity is that of a badge.
	Severity string
}

// summary returns the figures of the overview.
func summary(s *metav1.ClusterStatusReply, hosts []*host) []figure {
	linked := func(g *metav1.Gateway) bool { return g.GetUp() && !g.GetNoLink() }
	out := []figure{volumesFigure(s), hostsFigure(hosts), dataFigure(s)}
	if all := s.GetMachines(); len(all) > 0 {
		out = append(out, upFigure("Machines", "/machines", countIf(all, running), len(all)))
	}
	return append(out,
		upFigure("Disks", "/disks", countIf(s.GetChunkservers(), works), len(s.GetChunkservers())),
		upFigure("Gateways", "/gateways", countIf(s.GetGateways(), linked), len(s.GetGateways())))
}

func works(c *metav1.Chunkserver) bool { return serves(c) && c.GetDiskError() == "" }

func upFigure(name, url string, up, all int) figure {
	f := figure{Name: name, URL: url, Value: text(up), Detail: fmt.Sprintf("of %d up", all)}
	switch {
	case up == all:
	case 2*up <= all:
		f.Severity = apistate.SeverityCritical
	default:
		f.Severity = apistate.SeverityWarning
	}
	return f
}

func volumesFigure(s *metav1.ClusterStatusReply) figure {
	f := figure{Name: "Volumes", URL: "/volumes", Value: text(s.GetVolumes()), Detail: "totaling " + sizeText(s.GetProvisioned())}
	for _, i := range s.GetIncidents() {
		if i.GetSeverity() == apistate.SeverityCritical && i.GetVolumeCount() > 0 {
			f.Value = text(i.GetVolumeCount())
			f.Detail = fmt.Sprintf("of %d affected", max(s.GetVolumes(), i.GetVolumeCount()))
			f.Severity = i.GetSeverity()
			break
		}
	}
	return f
}

func hostsFigure(hosts []*host) figure {
	stranded := countIf(hosts, func(h *host) bool { return len(h.Stranded) > 0 })
	reduced := countIf(hosts, func(h *host) bool { return len(h.Lost) > 0 })
	switch {
	case stranded > 0:
		return figure{"Hosts", "/hosts", text(stranded), fmt.Sprintf("of %d without a path", len(hosts)), apistate.SeverityCritical}
	case reduced > 0:
		return figure{"Hosts", "/hosts", text(reduced), fmt.Sprintf("of %d with a lost path", len(hosts)), apistate.SeverityWarning}
	}
	return figure{"Hosts", "/hosts", text(len(hosts)), "connected", ""}
}

// dataFigure says whether the data has its replicas.
func dataFigure(s *metav1.ClusterStatusReply) figure {
	f := figure{Name: "Replicas", URL: "/disks", Value: "Complete", Detail: "for all data"}
	switch {
	case s.GetCopysetsWithoutQuorum() > 0:
		f.Value = "Too few"
		f.Detail = dataShare(s.GetCopysetsWithoutQuorum(), s.GetCopysets())
		f.Severity = apistate.SeverityCritical
	case s.GetCopysetsDegraded() > 0:
		f.Value = "Reduced"
		f.Detail = dataShare(s.GetCopysetsDegraded(), s.GetCopysets())
		f.Severity = apistate.SeverityWarning
	case s.GetCopysets() == 0:
		f.Value = "None"
		f.Detail = "no data yet"
	}
	return f
}

// dataShare estimates how much of the data is in some of the copysets.
func dataShare(some, all uint32) string {
	if some >= all {
		return "for all data"
	}
	return fmt.Sprintf("for about %d\u00a0%% of the data", max(percent(uint64(some), uint64(all)), 1))
}

// healthSentence describes a cluster without incidents. During planned work, parts of it can be down.
func healthSentence(s *metav1.ClusterStatusReply, figures []figure) string {
	unusual := slices.ContainsFunc(figures, func(f figure) bool { return f.Severity != "" })
	if unusual || len(s.GetTasks()) > 0 || len(s.GetUsable()) == 0 || s.GetCopysets() == 0 {
		return "Nothing needs your attention."
	}
	var counts []int
	for _, u := range s.GetUsable() {
		counts = append(counts, int(u.GetReplicas()))
	}
	replicas := format.Counted(slices.Min(counts), "replica")
	if slices.Min(counts) != slices.Max(counts) {
		replicas = "at least " + replicas
	}
	return "Everything is running, and all data has " + replicas + "."
}

// overcommitHigh is the ratio of provisioned to usable space from which the gauge highlights it.
const overcommitHigh = 3

// gauge is the usable space of a pool.
type gauge struct{ *metav1.UsableSpace }

// gauges returns a gauge for each pool, the fullest first.
func gauges(s *metav1.ClusterStatusReply) (out []gauge) {
	for _, u := range s.GetUsable() {
		out = append(out, gauge{u})
	}
	slices.SortStableFunc(out, func(a, b gauge) int { return cmp.Compare(b.Percent(), a.Percent()) })
	return out
}

// Used returns the usable bytes that hosts cannot write any more.
func (g gauge) Used() uint64 { return g.GetCapacity() - min(g.GetFree(), g.GetCapacity()) }

// Percent returns the used share of the pool.
func (g gauge) Percent() int { return percent(g.Used(), g.GetCapacity()) }

// Overcommit returns the ratio of provisioned to usable space. It has no word if the volumes fit, or if the capacity is
// meaningless, as that of disks that other files have filled.
func (g gauge) Overcommit() badge {
	ratio := adminapi.ProvisionedRatio(g.UsableSpace)
	if ratio <= 1 || g.GetUnknown() || g.GetCapacity() < 1<<20 {
		return badge{}
	}
	b := badge{fmt.Sprintf("%.1f\u00a0× the capacity", ratio), "idle"}
	if ratio >= overcommitHigh {
		b.Severity = apistate.SeverityWarning
	}
	return b
}

func percent(part, whole uint64) int {
	return int(float64(min(part, whole)) * 100 / float64(max(whole, 1)))
}

// fullness returns the severity of a used share, with the thresholds of the alarms.
func fullness(percent int) string {
	switch {
	case percent >= 95:
		return apistate.SeverityCritical
	case percent >= 85:
		return apistate.SeverityWarning
	}
	return ""
}
