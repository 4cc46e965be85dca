package health

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

func witness(zone string) *metav1.Machine {
	etcd := []*metav1.MachineDaemon{{Role: clusterview.RoleEtcd}}
	return &metav1.Machine{Name: "w", Zone: zone, Supervised: true, Roles: []string{"metaserver"}, KnownDaemons: etcd}
}

func storage(zone string) *metav1.Machine {
	m := witness(zone)
	m.Name, m.Roles = zone, []string{"metaserver", "chunkserver", "gateway"}
	return m
}

// site returns a cluster whose default pool has a disk in the zone of each letter.
func site(zones string, machines ...*metav1.Machine) *cluster {
	v := &topology.View{Placement: &placement.Cluster{}}
	for zone := range strings.SplitSeq(zones, "") {
		v.Chunkservers = append(v.Chunkservers, topology.Chunkserver{ChunkserverRecord: topology.ChunkserverRecord{Pool: defaultPool, Zone: zone}})
	}
	p := viewOf(v, &catalog.View{})
	p.facts = givenMachines{p.facts, machines}
	return p
}

// TestNewPoolOnTwoMachines: a new pool is not only told to use a third zone that the cluster lacks.
func TestNewPoolOnTwoMachines(t *testing.T) {
	a, b := storage("a"), storage("b")
	const choose = "choose 2 replicas (ashlar pool set hdd --replicas 2)."
	for name, tc := range map[string]struct {
		p          *cluster
		have, need int
		// want is the end of the text.
		want string
	}{
		"with a witness":    {site("ab", a, b, witness("c")), 2, 3, "the witness w, so " + choose},
		"without disks":     {site("ab", a, b, witness("c")), 0, 3, choose + " Then add disks to this pool in each zone that has none."},
		"without a witness": {site("ab", a, b), 2, 3, "add a witness (ashlar machine token --roles metaserver) and " + choose},
		"two were chosen":   {site("ab", a, b, witness("c")), 1, 2, "replicas. Add disks to this pool in 1 more zone."},
		"three machines":    {site("abc", a, b, storage("c")), 2, 3, "replicas. Add disks to this pool in 1 more zone."},
	} {
		if got := tc.p.zonesLacking("hdd", tc.have, tc.need).Plain(); !strings.HasSuffix(got, tc.want) {
			t.Errorf("%s: %q does not end with %q", name, got, tc.want)
		}
	}
}

// TestThirdMachineIsMissing: after a removal, the first command joins the kind of machine that a pool with two replicas lacks.
func TestThirdMachineIsMissing(t *testing.T) {
	for zones, want := range map[string]string{"ab": "--roles metaserver", "a": ""} {
		etcd := &etcdmembers.View{Machines: 2, Members: []etcdmembers.Member{{MachineName: "a", Zone: "a"}, {MachineName: "b", Zone: "b"}}}
		p := &problems{cluster: site(zones), m: &Input{}}
		p.m.EtcdMembers = etcd
		p.Cluster.Pools = []topology.Pool{{Name: defaultPool, Replicas: 2}}
		p.pairProblems()
		p.etcdMemberProblems(etcd)
		incidents := p.group().GetIncidents()
		if len(incidents) != 1 {
			t.Fatalf("disks in the zones %s: the incidents are %v", zones, incidents)
		}
		if first := incidents[0].GetActions()[0]; first.GetCommand() != "machine token" || strings.Join(first.GetArguments(), " ") != want {
			t.Errorf("disks in the zones %s: the first command is %v", zones, first)
		}
	}
}

// TestWitnessRemedy: two replicas are proposed only where "pool set" would accept them, and three are not about to come.
func TestWitnessRemedy(t *testing.T) {
	a, b := storage("a"), storage("b")
	leaving := witness("c")
	leaving.Leaving = true
	withoutEtcd := storage("b")
	withoutEtcd.KnownDaemons = nil
	const choice, choose = "run ashlar machine token --roles metaserver", "ashlar pool set default --replicas 2"

	for name, tc := range map[string]struct {
		machines []*metav1.Machine
		// working and down have a letter for the zone of each disk.
		working, down string
		// want is a part of the first step, or empty if there is none.
		want string
	}{
		"one machine":                 {[]*metav1.Machine{a}, "a", "", ""},
		"two machines":                {[]*metav1.Machine{a, b}, "ab", "", choice},
		"with a witness":              {[]*metav1.Machine{a, b, witness("c")}, "ab", "", choose},
		"the witness came second":     {[]*metav1.Machine{a, witness("c")}, "a", "", "Add a second machine with disks"},
		"the witness shares a zone":   {[]*metav1.Machine{a, b, witness("b")}, "ab", "", choice},
		"the witness is leaving":      {[]*metav1.Machine{a, b, leaving}, "ab", "", choice},
		"a third machine is joining":  {[]*metav1.Machine{a, b, storage("c")}, "ab", "", ""},
		"a third zone's disk is down": {[]*metav1.Machine{a, b, storage("c"), witness("d")}, "ab", "c", ""},
		"only one machine has etcd":   {[]*metav1.Machine{a, withoutEtcd}, "ab", "", ""},
	} {
		p := site(tc.working+tc.down, tc.machines...)
		steps := p.witnessRemedy(topology.Pool{Name: defaultPool, Replicas: 1, Goal: 3}, strings.Split(tc.working, ""))
		if steps.Empty() != (tc.want == "") || !steps.Empty() && !strings.Contains(steps[0].Plain(), tc.want) {
			t.Errorf("%s: the remedy is %q, want %q", name, steps.Plain(), tc.want)
		}
	}
}
