package placement

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestBrokenLinkOfGateway: a link is reported while its chunkserver is known to run, and moves leaders unless it is relayed.
func TestBrokenLinkOfGateway(t *testing.T) {
	for name, c := range map[string]struct{ up, signs, relayed, reported, avoided bool }{
		"up":              {up: true, reported: true, avoided: true},
		"up, relayed":     {up: true, relayed: true, reported: true},
		"silent, relayed": {signs: true, relayed: true, reported: true},
		"down":            {},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := &Cluster{Servers: map[layout.ChunkserverID]*Server{2: {ID: 2, Up: true}, 3: {ID: 3, Up: c.up}}}
			var links Links
			began := time.Unix(1e9, 0)
			now := began
			for range 10 {
				now = now.Add(time.Second)
				links.Report(Daemon{Gateway: 1}, LinkReport{Broken: []BrokenLink{{To: 3, For: now.Sub(began), Relayed: c.relayed}}}, now)
				if c.up {
					links.Report(Daemon{Chunkserver: 3}, LinkReport{}, now)
				}
				if c.signs {
					links.Report(Daemon{Chunkserver: 2}, LinkReport{Reached: []layout.ChunkserverID{3}}, now)
				}
				links.Check(cluster, now)
			}
			state := links.State(cluster, now)
			if (len(state.Pairs) == 1) != c.reported || links.Avoided(3) != c.avoided || len(state.CutOff) > 0 {
				t.Errorf("avoided: %v; the state is %+v", links.Avoided(3), state)
			}
		})
	}
}
