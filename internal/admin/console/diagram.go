package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Dimensions of the diagram, in SVG units.
const (
	boxWidth, boxHeight, diskHeight = 190, 48, 62
	columnWidth, rowGap, margin     = 260, 56, 12
	// frameHead is the height of the name of a zone or machine, and inset the gap around the boxes inside it.
	frameHead, inset = 32, 8
	// boxesPerRow limits the boxes in a row, and boxesPerZone the machines and disks shown in a zone. The tables list all
	// of them.
	boxesPerRow, boxesPerZone = 6, 12
)

// diagramBox is a host, a gateway, a zone, a machine or a disk.
type diagramBox struct {
	// Kind is "gateway", "zone", "machine" or, for the others, "box".
	Kind                string
	X, Y, Width, Height int
	// Name is shortened to fit the box; Title is the full text. URL is the page with the details, or empty.
	Name, Title, Detail, URL string
	// State is the severity of a badge.
	State string
	// Fill is the width of the bar for the used space, -1 without a bar.
	Fill int
	// Inside are the machines and disks of a zone, or the disks of a machine.
	Inside []*diagramBox
	// chunkserver is the id of a disk.
	chunkserver uint64
	// disk is its full name.
	disk string
}

// TextWidth returns the width at which text is clipped.
func (b *diagramBox) TextWidth() int { return b.Width - 6 }

// diagramLink is a line between two boxes.
type diagramLink struct {
	Path, State string
	// Label is at X, Y.
	Label string
	X, Y  int
}

// diagram shows hosts above gateways above zones. A zone contains machines, and a machine its disks.
type diagram struct {
	Width, Height          int
	Hosts, Gateways, Zones []*diagramBox
	Wires, Moves           []diagramLink
}

// newDiagram lays out the diagram of a cluster.
func newDiagram(s *metav1.ClusterStatusReply, hosts []*host, tasks []*metav1.Task) *diagram {
	p := &diagram{Hosts: hostBoxes(hosts), Gateways: gatewayBoxes(s), Zones: zoneBoxes(s)}
	p.Width = columnWidth * max(len(p.Hosts), len(p.Gateways), len(p.Zones), 3)
	disks := map[uint64]*diagramBox{}
	y := margin
	for _, row := range [][]*diagramBox{p.Hosts, p.Gateways, p.Zones} {
		for i, b := range row {
			b.place((p.Width-len(row)*columnWidth)/2+i*columnWidth+columnWidth/2, y, disks)
			p.Height = max(p.Height, y+b.Height+margin)
		}
		if len(row) > 0 {
			y += boxHeight + rowGap
		}
	}
	for _, g := range p.Gateways {
		for _, b := range p.Hosts {
			at := slices.IndexFunc(hosts, func(h *host) bool { return h.Name == b.Title })
			if at >= 0 && slices.Contains(hosts[at].Gateways, g.Title) {
				p.Wires = append(p.Wires, newDiagramLink(b, g, ""))
			} else if at >= 0 && slices.Contains(hosts[at].Lost, g.Title) {
				p.Wires = append(p.Wires, newDiagramLink(b, g, "critical"))
			}
		}
		for _, z := range p.Zones {
			p.Wires = append(p.Wires, newDiagramLink(g, z, g.State))
		}
	}
	p.moves(tasks, disks)
	return p
}

// place sets the position and the size of a box and of those inside it, and collects the disks.
func (b *diagramBox) place(center, y int, disks map[uint64]*diagramBox) {
	b.Y = y
	b.Width = boxWidth
	b.Height = boxHeight
	switch {
	case b.chunkserver != 0:
		b.Height, disks[b.chunkserver] = diskHeight, b
	case b.Kind == "zone":
		b.Height = frameHead
	}
	for _, inner := range b.Inside {
		inner.place(center, y+b.Height, disks)
		b.Width = max(b.Width, inner.Width+2*inset)
		b.Height = b.Height + inner.Height + inset
	}
	b.X = center - b.Width/2
}

func newBox(kind, title, detail, state, url string) *diagramBox {
	return &diagramBox{Kind: kind, Name: shortName(title), Title: title, Detail: detail, State: state, URL: url, Fill: -1}
}

// worst returns the highest severity of a box and of those inside it, from 0 to 2.
func (b *diagramBox) worst() int {
	n := slices.Index([]string{"warning", "critical"}, b.State) + 1
	for _, inner := range b.Inside {
		n = max(n, inner.worst())
	}
	return n
}

// atMost returns at most n boxes, in their order. If there are more, those with a problem are kept, and the last box
// stands for the others.
func atMost(n int, all []*diagramBox, things, url string) []*diagramBox {
	if len(all) <= n {
		return all
	}
	kept := slices.SortedStableFunc(slices.Values(all), func(a, b *diagramBox) int { return b.worst() - a.worst() })[:n-1]
	more := newBox("box", fmt.Sprintf("%d more", len(all)-len(kept)), things, "", url)
	return append(slices.DeleteFunc(all, func(b *diagramBox) bool { return !slices.Contains(kept, b) }), more)
}

func hostBoxes(hosts []*host) (out []*diagramBox) {
	for _, h := range hosts {
		b := newBox("box", h.Name, format.Counted(len(h.Gateways), "path"), "", "/hosts")
		if len(h.Stranded) > 0 {
			b.Detail, b.State = "no path", "critical"
			if len(h.Gateways) > 0 {
				b.Detail += " to a target"
			}
		} else if len(h.Lost) > 0 {
			b.Detail = fmt.Sprintf("%s, %d lost", b.Detail, len(h.Lost))
			b.State = "warning"
		}
		out = append(out, b)
	}
	out = atMost(boxesPerRow, out, "hosts", "/hosts")
	label := hostLabels(hosts)
	for _, b := range out {
		if at := slices.IndexFunc(hosts, func(h *host) bool { return h.Name == b.Title }); at >= 0 {
			b.Name = label(at)
		}
	}
	return out
}

func gatewayBoxes(s *metav1.ClusterStatusReply) (out []*diagramBox) {
	for _, g := range gateways(s, nil) {
		detail := g.Badge.Word
		if g.Badge.Severity == "" {
			detail = format.Counted(g.GetSessions(), "session")
		}
		out = append(out, newBox("gateway", g.GetName(), detail, g.Badge.Severity, g.URL()))
	}
	return atMost(boxesPerRow, out, "gateways", "/gateways")
}

// zoneBoxes returns the zones with their machines and disks. A machine without a supervisor appears in each zone in which it
// has a disk, and one without disks in its own zone.
func zoneBoxes(s *metav1.ClusterStatusReply) (out []*diagramBox) {
	zones := map[string][]*diagramBox{}
	frames := map[[2]string]*diagramBox{}
	frame := func(zone string, m machine) *diagramBox {
		key := [2]string{zone, m.GetId()}
		if frames[key] == nil {
			frames[key] = newBox("machine", m.GetName(), "machine, "+m.GetState(), m.Badge().Severity, m.URL())
			zones[zone] = append(zones[zone], frames[key])
		}
		return frames[key]
	}
	owners := map[uint64]machine{}
	for _, m := range machines(s) {
		for _, d := range m.GetDisks() {
			owners[d.GetChunkserver()] = m
		}
		if len(m.GetDisks()) == 0 {
			frame(m.GetZone(), m)
		}
	}
	for _, d := range disks(s, nil) {
		if m, ok := owners[d.GetId()]; ok {
			f := frame(d.GetZone(), m)
			b := diskBox(d)
			b.Name = shortName(strings.TrimPrefix(d.Name, m.GetName()+" "))
			f.Inside = append(f.Inside, b)
		} else {
			zones[d.GetZone()] = append(zones[d.GetZone()], diskBox(d))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		z := newBox("zone", titled("zone", name), "", "", "")
		if name == "" {
			z = newBox("zone", "no zone", "", "", "")
		}
		z.Inside = atMost(boxesPerZone/2, zones[name], "in this zone", "/disks")
		for _, f := range z.Inside {
			f.Inside = atMost(boxesPerZone/len(z.Inside), f.Inside, "disks", f.URL)
		}
		out = append(out, z)
	}
	return atMost(boxesPerRow, out, "zones", "/disks")
}

func diskBox(d disk) *diagramBox {
	const bar = boxWidth - 24
	b := newBox("box", d.Name, d.Badge.Word, d.Badge.Severity, d.URL())
	b.Title = cmp.Or(d.GetLocation().GetSummary(), d.GetAddress())
	b.chunkserver = d.GetId()
	b.disk = d.Name
	if d.GetCapacity() > 0 && !d.GetUsageUnknown() {
		share := min(d.share(), 1)
		b.Detail = fmt.Sprintf("%s, %d %% full", b.Detail, int(share*100))
		b.Fill = int(share * bar)
	}
	if d.GetPool() != "default" {
		b.Detail += ", " + d.GetPool()
	}
	return b
}

func newDiagramLink(from, to *diagramBox, state string) diagramLink {
	x0 := from.X + from.Width/2
	y0 := from.Y + from.Height
	x1 := to.X + to.Width/2
	y1 := to.Y
	return diagramLink{Path: fmt.Sprintf("M%d,%d C%[1]d,%[3]d %[4]d,%[3]d %[4]d,%[5]d", x0, y0, (y0+y1)/2, x1, y1), State: state}
}

// moves adds a line for each pair of chunkservers between which replicas are moving. The lines run below the zones.
func (p *diagram) moves(tasks []*metav1.Task, disks map[uint64]*diagramBox) {
	type pair struct{ from, to uint64 }
	var pairs []pair
	sums := map[pair][3]uint64{}
	for _, t := range tasks {
		k := pair{t.GetFromChunkserver(), t.GetToChunkserver()}
		if disks[k.from] == nil || disks[k.to] == nil {
			continue
		}
		if _, ok := sums[k]; !ok {
			pairs = append(pairs, k)
		}
		sums[k] = [3]uint64{sums[k][0] + 1, sums[k][1] + t.GetDone(), sums[k][2] + t.GetTotal()}
	}
	for i, k := range pairs[:min(len(pairs), boxesPerRow)] {
		from := disks[k.from]
		to := disks[k.to]
		sum := sums[k]
		y := p.Height + 18
		x0 := from.X + boxWidth + 2*inset + 5 + 2*i
		x1 := to.X - 2*inset - 5 - 2*i
		label := fmt.Sprintf("%s → %s: %s", from.disk, to.disk, format.Counted(sum[0], "replica"))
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
