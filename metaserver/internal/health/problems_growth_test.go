package health

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestWitnessRemedy: two replicas are proposed only where "pool set" would accept them, and three are not about to come.
func TestWitnessRemedy(t *testing.T) {
	etcd := []*metav1.MachineDaemon{{Role: clusterview.RoleEtcd}}
	storage := func(zone string) *metav1.Machine {
		return &metav1.Machine{Zone: zone, Supervised: true, Roles: []string{"metaserver", "chunkserver", "gateway"}, KnownDaemons: etcd}
	}
	witness := func(zone string) *metav1.Machine {
		return &metav1.Machine{Name: "w", Zone: zone, Supervised: true, Roles: []string{"metaserver"}, KnownDaemons: etcd}
	}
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
		v := &topology.View{Placement: &placement.Cluster{}}
		for _, zone := range strings.Split(tc.working+tc.down, "") {
			v.Chunkservers = append(v.Chunkservers, topology.Chunkserver{ChunkserverRecord: topology.ChunkserverRecord{Pool: defaultPool, Zone: zone}})
		}
		p := viewOf(v, &catalog.View{})
		p.facts = givenMachines{p.facts, tc.machines}
		steps := p.witnessRemedy(topology.Pool{Name: defaultPool, Replicas: 1, Goal: 3}, strings.Split(tc.working, ""))
		if steps.Empty() != (tc.want == "") || !steps.Empty() && !strings.Contains(steps[0].Plain(), tc.want) {
			t.Errorf("%s: the remedy is %q, want %q", name, steps.Plain(), tc.want)
		}
	}
}
