package health

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// pairStatus returns the status of a pool with two replicas on the disks 1 and 2, whose only copyset is whole before the change.
func pairStatus(change func(*topology.Copyset, *Input)) *metav1.ClusterStatusReply {
	cl := &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{}, Pools: map[string]placement.Pool{"p": {Replicas: 2}}}
	v := &topology.View{Placement: cl, Pools: []topology.Pool{{Name: "p", Replicas: 2}}}
	s := &placement.CopysetState{
		Record:  &placement.Copyset{ID: 7, Pool: "p", Pair: &placement.PairRecord{Record: takeover.Record{Current: []layout.PeerID{11, 12}}}},
		Reports: map[layout.ChunkserverID]*placement.ReplicaReport{},
	}
	for _, id := range []layout.ChunkserverID{1, 2} {
		v.Chunkservers = append(v.Chunkservers, topology.Chunkserver{ChunkserverRecord: topology.ChunkserverRecord{ID: id, Zone: id.String()}, Up: true})
		cl.Servers[id] = &placement.Server{ID: id, Up: true}
		s.Record.Peers = append(s.Record.Peers, placement.Peer{ID: layout.PeerID(10 + id), Chunkserver: id})
		s.Reports[id] = &placement.ReplicaReport{Peer: layout.PeerID(10 + id)}
	}
	s.Leader = s.Reports[1]
	v.Copysets = []topology.Copyset{{CopysetState: s, Quorum: true, Voters: 2, Live: 2, Age: time.Hour}}
	in := &Input{}
	change(&v.Copysets[0], in)

	p := &problems{cluster: viewOf(v, &catalog.View{}), m: in}
	p.facts = givenMachines{p.facts, []*metav1.Machine{{Name: "m1"}, {Name: "m2"}}}
	p.copysetProblems()
	p.pairProblems()
	return p.group()
}

func TestPairIncidents(t *testing.T) {
	etcd := func(third string) func(*topology.Copyset, *Input) {
		return func(_ *topology.Copyset, in *Input) {
			in.EtcdMembers = &etcdmembers.View{Members: []etcdmembers.Member{
				{MachineName: "m1", Zone: "a"}, {MachineName: "m2", Zone: "b"}, {MachineName: "w", Zone: third},
			}}
		}
	}
	for name, tc := range map[string]struct {
		change func(*topology.Copyset, *Input)
		// want are the id of the only incident and parts of its texts, or nil if there is none.
		want []string
	}{
		"three zones":       {change: etcd("c")},
		"a zone is unknown": {change: etcd("")},
		"two zones": {etcd("b"), []string{
			"pool-without-takeover", "only on m1 in zone a and m2 in zone b and w in zone b", "I/O in pool p may stop", "ashlar machine token",
		}},
		"not confirmed": {func(c *topology.Copyset, _ *Input) { c.Record.Pair = nil }, []string{"copysets-degraded", "Wait until disk 1 on m1 and disk 2"}},
		"the digests differ": {func(c *topology.Copyset, _ *Input) {
			c.Verdict = placement.DigestVerdict{Index: 5, Differ: true, Compared: []layout.PeerID{11, 12}}
		}, []string{"replicas-differ", "distrust disk 1 on m1", "ashlar copyset replace-peer 7 --peer 11", "ashlar copyset replace-peer 7 --peer 12"}},
		"two histories": {func(c *topology.Copyset, _ *Input) {
			c.Record.Pair = &placement.PairRecord{TwoHistories: true}
			c.Mode = placement.ModeDiverged
		}, []string{"copysets-diverged", "on disk 1 on m1 and disk 2 on m2", "ashlar cluster salvage --lost 1", "ashlar cluster salvage --lost 2"}},
	} {
		incidents := pairStatus(tc.change).GetIncidents()
		if len(incidents) != min(len(tc.want), 1) {
			t.Errorf("%s: the incidents are %v", name, incidents)
			continue
		}
		for _, part := range tc.want {
			i := incidents[0]
			if text := strings.Join([]string{i.GetId(), i.GetText(), i.GetImpact(), i.GetRemedy()}, " | "); !strings.Contains(text, part) {
				t.Errorf("%s: want %q in %s", name, part, text)
			}
		}
	}
}
