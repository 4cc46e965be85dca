package health

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// TestMixedBuilds: a daemon that was not restarted is named, although it supports the newest feature level.
func TestMixedBuilds(t *testing.T) {
	var m clusterview.Metaserver
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		m.Candidates = append(m.Candidates, election.Candidate{Name: name, Version: "new", Level: uint32(level.Newest)})
	}
	nodes := &topology.View{Gateways: make([]topology.Gateway, 1)}
	g := &nodes.Gateways[0]
	g.Name = "g"
	g.Version = "old"
	g.Level = level.Newest
	const want = "The daemons run different builds: old (gateway g); new (metaserver a, metaserver b, metaserver c and 2 more). Install"
	for _, m.Level = range []level.Level{level.Newest - 1, level.Newest} {
		for _, g.Up = range []bool{false, true} {
			r := Upgrade(clusterview.New(nodes, &catalog.View{}, 0), m)
			if strings.HasPrefix(r.GetNext(), want) != g.Up || len(r.GetObstacles()) > 0 {
				t.Errorf("level %d, gateway up %t: %v", m.Level, g.Up, r)
			}
		}
	}
}
