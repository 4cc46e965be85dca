package health

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// oneVolume returns a healthy cluster with the gateways g1 and g2, and the volume db in one copyset. Chunkserver 1 leads it.
func oneVolume() (*topology.View, *catalog.View) {
	nodes := &topology.View{Placement: &placement.Cluster{}}
	state := &placement.CopysetState{
		Record: &placement.Copyset{ID: 1}, Leader: &placement.ReplicaReport{}, LeaderOn: 1,
		Reports: map[layout.ChunkserverID]*placement.ReplicaReport{},
	}
	for id := layout.ChunkserverID(1); id <= 3; id++ {
		server := topology.Chunkserver{Up: true}
		server.ID = id
		nodes.Chunkservers = append(nodes.Chunkservers, server)
		state.Record.Peers = append(state.Record.Peers, placement.Peer{ID: layout.PeerID(id), Chunkserver: id})
		state.Reports[id] = &placement.ReplicaReport{Peer: layout.PeerID(id)}
	}
	nodes.Copysets = []topology.Copyset{{CopysetState: state, Quorum: true, Voters: 3, Live: 3, Age: time.Hour}}
	for _, name := range []string{"g1", "g2"} {
		g := topology.Gateway{Up: true, GatewayHeartbeat: topology.GatewayHeartbeat{Sessions: 1}}
		g.Name = name
		nodes.Gateways = append(nodes.Gateways, g)
	}
	db := &catalog.VolumeRecord{ID: 1, Name: "db"}
	db.Ranges = []layout.Range{{Copysets: []layout.CopysetID{1}}}
	return nodes, &catalog.View{Volumes: []*catalog.VolumeRecord{db}}
}

// silenceLeader makes the heartbeats of the leader's chunkserver stop arriving.
func silenceLeader(v *topology.View) {
	v.Chunkservers[0].Up = false
	v.Chunkservers[0].Silent = true
	c := &v.Copysets[0]
	delete(c.Reports, 1)
	c.Leader = nil
	c.Quorum = false
	c.Live = 2
	c.Leaderless = time.Minute
}

// waitsAt adds a command for db to the report of a gateway. It has been aborted unless abortedFor is 0.
func waitsAt(g *topology.Gateway, age, abortedFor time.Duration) {
	g.Waits = append(g.Waits, topology.WaitingCommand{Volume: 1, Read: true, Age: age, Aborted: abortedFor > 0, AbortedFor: abortedFor})
}

// TestWhatIsSaidAboutIO has the impacts of all incidents, beside a metaserver that is down.
func TestWhatIsSaidAboutIO(t *testing.T) {
	const continues, stalled, writes = "I/O continues.", "I/O to volume db is stalled.", "Writes to volume db are stalled."
	for name, c := range map[string]struct {
		change func(*topology.View)
		want   string
	}{
		"a short wait":  {func(v *topology.View) { waitsAt(&v.Gateways[0], time.Second, 0) }, continues},
		"a longer wait": {func(v *topology.View) { waitsAt(&v.Gateways[0], 5*time.Second, 0) }, ""},
		"a stall":       {func(v *topology.View) { waitsAt(&v.Gateways[0], 10*time.Second, 0) }, stalled},
		"an aborted command whose retry waits at another gateway": {func(v *topology.View) {
			waitsAt(&v.Gateways[0], 36*time.Second, 6*time.Second)
			waitsAt(&v.Gateways[1], 5*time.Second, 0)
		}, stalled},
		"a command that was aborted before it had waited for 10 s": {
			func(v *topology.View) { waitsAt(&v.Gateways[0], 11*time.Second, 3*time.Second) }, "",
		},
		"an aborted command whose retry has succeeded": {func(v *topology.View) { waitsAt(&v.Gateways[0], 36*time.Second, 6*time.Second) }, continues},
		"a silent leader": {silenceLeader, "No command is waiting at the gateways, but the state of some data is not known."},
		"a silent leader that nobody follows": {func(v *topology.View) {
			silenceLeader(v)
			v.Copysets[0].Reports[2].Leaderless = time.Minute
			v.Copysets[0].Reports[3].Leaderless = time.Minute
		}, stalled},
		"followers that the leader cannot reach": {func(v *topology.View) {
			v.Links.Pairs = []placement.BrokenPair{{From: placement.Daemon{Chunkserver: 1}, To: 2}, {From: placement.Daemon{Chunkserver: 3}, To: 1}}
			v.Links.Behind = map[layout.CopysetID][]placement.Lag{1: {{Chunkserver: 2}, {Chunkserver: 3}}}
		}, stalled},
		"followers without space": {func(v *topology.View) {
			c := &v.Copysets[0]
			c.Quorum = false
			c.Live = 1
			c.Reports[2] = &placement.ReplicaReport{Peer: 2, Error: "no space", OutOfSpace: true}
			c.Reports[3] = &placement.ReplicaReport{Peer: 3, Error: "no space", OutOfSpace: true}
		}, writes},
	} {
		nodes, volumes := oneVolume()
		c.change(nodes)
		p := &problems{cluster: viewOf(nodes, volumes), m: &Input{}}
		p.facts = givenMachines{p.facts, nil}
		p.raise(alarm.MetaserverDown, alarm.With{})
		p.volumeProblems()
		p.waitProblems()
		got := ""
		for _, incident := range p.group().GetIncidents() {
			got += incident.GetImpact()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// TestStallWithUnknownCause: a stall is a critical incident even if nothing else is wrong.
func TestStallWithUnknownCause(t *testing.T) {
	nodes, volumes := oneVolume()
	waitsAt(&nodes.Gateways[1], time.Minute, 0)
	p := &problems{cluster: viewOf(nodes, volumes), m: &Input{}}
	p.facts = givenMachines{p.facts, nil}
	p.waitProblems()
	all := p.group().GetIncidents()
	if len(all) != 1 || all[0].GetId() != alarm.CommandsWait.ID || all[0].GetSeverity() != apistate.SeverityCritical {
		t.Fatalf("the incidents are %v", all)
	}
	if text := all[0].GetText(); !strings.Contains(text, "at gateway g2") {
		t.Errorf("the text is %q", text)
	}
}
