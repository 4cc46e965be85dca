package console

import (
	"fmt"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
)

// Dimensions of the diagram, in SVG units.
const (
	boxWidth, boxHeight, diskHeight = 190, 48, 62
	columnWidth, rowGap, margin     = 250, 56, 12
	zoneHead, diskGap               = 32, 10
	// boxesPerRow limits the boxes in a row, and disksPerZone the chunkservers shown in a zone. The tables list all of
	// them.
	boxesPerRow, disksPerZone = 6, 8
	// boxNameMax bounds a name in a box, in characters.
	boxNameMax = 22
)

// diagramBox is a host, a gateway, a zone or a chunkserver.
type diagramBox struct {
	X, Y, Width, Height int
	// Name is shortened to fit the box; Title is the full text.
	Name, Title, Detail string
	// State is "", "warning" or "critical".
	State string
	// Fill is the width of the bar for the used space, -1 without a bar.
	Fill int
}

// diagramLink is a line between two boxes.
type diagramLink struct {
	Path, State string
	// Label is at X, Y.
	Label string
	X, Y  int
}

// diagram shows hosts above gateways above zones.
type diagram struct {
	Width, Height int
	Zones, Boxes  []diagramBox
	Wires, Moves  []diagramLink
}

// newDiagram lays out the diagram of a cluster. hosts maps each host to its gateways.
func newDiagram(s *metav1.ClusterStatusReply, hosts map[string][]string, tasks []*metav1.Task) *diagram {
	zones := map[string][]*metav1.Chunkserver{}
	for _, c := range s.GetChunkservers() {
		name := c.GetZone()
		if c.GetPool() != "default" {
			name = c.GetPool() + " / " + name
		}
		zones[name] = append(zones[name], c)
	}
	p := &diagram{Width: columnWidth * min(max(len(zones), len(hosts), len(s.GetGateways()), 3), boxesPerRow)}
	names, y := slices.Sorted(maps.Keys(hosts)), margin
	hostBoxes := p.row(len(names), &y, "hosts", func(i int, b *diagramBox) {
		b.Title, b.Detail = names[i], countText(len(hosts[names[i]]), "path")
	})
	gateways := p.row(len(s.GetGateways()), &y, "gateways", func(i int, b *diagramBox) {
		g := s.GetGateways()[i]
		b.Title, b.Detail = g.GetName(), "gateway, "+countText(int(g.GetSessions()), "session")
		if !g.GetUp() {
			b.Detail, b.State = "gateway, down", "critical"
		} else if g.GetCutOff() {
			b.Detail, b.State = "gateway, cut off", "critical"
		}
	})
	disks := p.zones(zones, y, s.GetAlarms())
	for _, g := range gateways {
		for _, h := range hostBoxes {
			if slices.Contains(hosts[h.Title], g.Title) {
				p.Wires = append(p.Wires, newDiagramLink(h, g, ""))
			}
		}
		for _, z := range p.Zones {
			p.Wires = append(p.Wires, newDiagramLink(g, z, g.State))
		}
	}
	p.moves(tasks, disks)
	return p
}

func countText(n int, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}

// shortName truncates a name at the front, because host names differ at the end.
func shortName(name string) string {
	if r := []rune(name); len(r) > boxNameMax {
		return "…" + string(r[len(r)-boxNameMax+1:])
	}
	return name
}

// left returns the left edge of box i of n in a row.
func (p *diagram) left(i, n, width int) int {
	return (p.Width-n*columnWidth)/2 + i*columnWidth + (columnWidth-width)/2
}

// row adds a row of boxes at y, and moves y below it. The last box stands for all that do not fit.
func (p *diagram) row(n int, y *int, kind string, describe func(int, *diagramBox)) (out []diagramBox) {
	for i := range min(n, boxesPerRow) {
		b := diagramBox{X: p.left(i, min(n, boxesPerRow), boxWidth), Y: *y, Width: boxWidth, Height: boxHeight, Fill: -1}
		if n > boxesPerRow && i == boxesPerRow-1 {
			b.Title, b.Detail = fmt.Sprintf("%d more", n-i), kind
		} else {
			describe(i, &b)
		}
		b.Name = shortName(b.Title)
		out = append(out, b)
	}
	if n > 0 {
		*y += boxHeight + rowGap
	}
	p.Boxes = append(p.Boxes, out...)
	return out
}

// zones adds the zones at y, and returns the boxes of the chunkservers.
func (p *diagram) zones(zones map[string][]*metav1.Chunkserver, y int, alarms []*metav1.Alarm) map[uint64]diagramBox {
	const width = boxWidth + 2*diskGap
	disks, n := map[uint64]diagramBox{}, min(len(zones), boxesPerRow)
	p.Height = y
	for i, name := range slices.Sorted(maps.Keys(zones))[:n] {
		shown := zones[name][:min(len(zones[name]), disksPerZone)]
		z := diagramBox{X: p.left(i, n, width), Y: y, Width: width, Title: name, Name: shortName(name)}
		if len(zones) > boxesPerRow && i == boxesPerRow-1 {
			z.Name, shown = fmt.Sprintf("%d more zones", len(zones)-i), nil
		} else if more := len(zones[name]) - disksPerZone; more > 0 {
			z.Detail = fmt.Sprintf("+%d", more)
		}
		z.Height = zoneHead + len(shown)*(diskHeight+diskGap)
		for k, c := range shown {
			b := diskBox(c, alarms)
			b.X, b.Y = z.X+diskGap, y+zoneHead+k*(diskHeight+diskGap)
			p.Boxes, disks[c.GetId()] = append(p.Boxes, b), b
		}
		p.Zones, p.Height = append(p.Zones, z), max(p.Height, y+z.Height+margin)
	}
	return disks
}

// chunkserverState returns the state of a chunkserver in a word, and "", "warning" or "critical".
func chunkserverState(c *metav1.Chunkserver, alarms []*metav1.Alarm) (word, severity string) {
	switch {
	case c.GetSilent():
		return "silent", "warning"
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN:
		return "down", "critical"
	case c.GetDiskError() != "":
		return "failed", "critical"
	case c.GetDiskSlow() != "":
		return "slow", "warning"
	case c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING:
		return "draining", "warning"
	}
	for _, a := range alarms {
		if a.GetChunkserver() == c.GetId() {
			return "alarm", a.GetSeverity()
		}
	}
	return "up", ""
}

func diskBox(c *metav1.Chunkserver, alarms []*metav1.Alarm) diagramBox {
	const bar = boxWidth - 24
	word, severity := chunkserverState(c, alarms)
	share := float64(min(c.GetUsed(), c.GetCapacity())) / float64(max(c.GetCapacity(), 1))
	return diagramBox{
		Width: boxWidth, Height: diskHeight, Name: fmt.Sprintf("chunkserver %d", c.GetId()), Title: c.GetAddress(), State: severity,
		Detail: fmt.Sprintf("%s, %.0f %% full", word, share*100), Fill: int(share * bar),
	}
}

func newDiagramLink(from, to diagramBox, state string) diagramLink {
	x0, y0, x1, y1 := from.X+from.Width/2, from.Y+from.Height, to.X+to.Width/2, to.Y
	return diagramLink{Path: fmt.Sprintf("M%d,%d C%[1]d,%[3]d %[4]d,%[3]d %[4]d,%[5]d", x0, y0, (y0+y1)/2, x1, y1), State: state}
}

// moves adds a line for each pair of chunkservers between which replicas are moving. The lines run below the zones.
func (p *diagram) moves(tasks []*metav1.Task, disks map[uint64]diagramBox) {
	type pair struct{ from, to uint64 }
	var pairs []pair
	sums := map[pair][3]uint64{}
	for _, t := range tasks {
		k := pair{t.GetFromChunkserver(), t.GetToChunkserver()}
		if disks[k.from].Width == 0 || disks[k.to].Width == 0 {
			continue
		}
		if _, ok := sums[k]; !ok {
			pairs = append(pairs, k)
		}
		sums[k] = [3]uint64{sums[k][0] + 1, sums[k][1] + t.GetDone(), sums[k][2] + t.GetTotal()}
	}
	for i, k := range pairs[:min(len(pairs), boxesPerRow)] {
		from, to, sum, y := disks[k.from], disks[k.to], sums[k], p.Height+18
		x0, x1 := from.X+boxWidth+diskGap+5+2*i, to.X-diskGap-5-2*i
		label := fmt.Sprintf("%d → %d: %s", k.from, k.to, countText(int(sum[0]), "replica"))
		if sum[2] > 0 {
			label += ", " + format.Size(sum[1]) + " of " + format.Size(sum[2])
		}
		p.Moves = append(p.Moves, diagramLink{
			Path:  fmt.Sprintf("M%d,%d H%d V%d H%d V%d H%d", from.X+boxWidth, from.Y+diskHeight/2, x0, y, x1, to.Y+diskHeight/2, to.X),
			Label: label, X: min(max((x0+x1)/2, columnWidth/2), p.Width-columnWidth/2), Y: y - 6,
		})
		p.Height = y + 8
	}
}
