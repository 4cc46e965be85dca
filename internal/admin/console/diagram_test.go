package console

import (
	"fmt"
	"slices"
	"testing"
	"unicode/utf8"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestHostLabels(t *testing.T) {
	for _, c := range []struct {
		hosts []*host
		want  []string
	}{
		{
			[]*host{{Name: "iqn.1991-05.com.microsoft:exchange-01.corp.example.com"}, {Name: "iqn.1991-05.com.microsoft:exchange-02.corp.example.com"}},
			[]string{"exchange-01", "exchange-02"},
		},
		{
			[]*host{{Name: "iqn.1993-08.org.debian:01:a1", Alias: "db.example.com"}, {Name: "iqn.1993-08.org.debian:01:b2", Alias: "localhost"}, {Name: "eui.02004567a425678d", Alias: "localhost"}},
			[]string{"db", "01:b2", "eui"},
		},
		{[]*host{{Name: "iqn.2026-12.a:web.east"}, {Name: "iqn.2026-12.a:web.west"}}, []string{"web.east", "web.west"}},
		{[]*host{{Name: "iqn.2026-12.com.one:web"}, {Name: "iqn.2026-12.com.two:web"}}, []string{"…6-12.com.one:web", "…6-12.com.two:web"}},
		{
			[]*host{{Name: "iqn.2026-12.a:production-1-database-primary"}, {Name: "iqn.2026-12.a:production-2-database-primary"}},
			[]string{"…oduction-1-datab…", "…oduction-2-datab…"},
		},
	} {
		label := hostLabels(c.hosts)
		for i, want := range c.want {
			if got := label(i); got != want || utf8.RuneCountInString(got) > boxNameMax {
				t.Errorf("%s: %q, want %q", c.hosts[i].Name, got, want)
			}
		}
	}
}

// TestLargeDiagramShowsWhatIsDown has more of everything than fits, and the last of each kind is down.
func TestLargeDiagramShowsWhatIsDown(t *testing.T) {
	const zones, perZone, perMachine = 8, 8, 4
	s := &metav1.ClusterStatusReply{}
	id := uint64(0)
	var hosts []*host
	for n := range zones * perZone {
		m := &metav1.Machine{Id: text(n), Name: fmt.Sprintf("m%02d", n), State: "up"}
		for range perMachine {
			id++
			m.Disks = append(m.Disks, &metav1.MachineDisk{Chunkserver: id})
			s.Chunkservers = append(s.Chunkservers, &metav1.Chunkserver{Id: id, Zone: text(n / perZone), State: metav1.ChunkserverState_CHUNKSERVER_STATE_UP})
		}
		s.Machines = append(s.Machines, m)
		s.Gateways = append(s.Gateways, &metav1.Gateway{Name: fmt.Sprint("g", n), Up: n < 63})
		hosts = append(hosts, &host{Name: fmt.Sprint("iqn.2026-12.a:h", n), Gateways: []string{"g0"}})
	}
	s.Chunkservers[id-1].State = metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
	hosts[63].Gateways = nil
	hosts[63].Lost = []string{"g63"}
	hosts[63].Stranded = []string{"target"}
	p := newDiagram(s, hosts, nil)
	var critical []string
	var walk func(outer *diagramBox, boxes []*diagramBox)
	walk = func(outer *diagramBox, boxes []*diagramBox) {
		for _, b := range boxes {
			if b.X < outer.X || b.Y < outer.Y || b.X+b.Width > outer.X+outer.Width || b.Y+b.Height > outer.Y+outer.Height {
				t.Errorf("%+v is outside of %+v", b, outer)
			}
			if b.State == "critical" {
				critical = append(critical, b.Name)
			}
			walk(b, b.Inside)
		}
	}
	walk(&diagramBox{Width: p.Width, Height: p.Height}, slices.Concat(p.Hosts, p.Gateways, p.Zones))
	if want := []string{"h63", "g63", "chunkserver 256"}; !slices.Equal(critical, want) {
		t.Errorf("shown as critical: %q, want %q", critical, want)
	}
}
