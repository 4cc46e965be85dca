package outage

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

// machines returns m1, m2 and so on with the given results.
func machines(results ...Reach) (out []*Machine) {
	for i, reach := range results {
		out = append(out, &Machine{Name: fmt.Sprint("m", i+1), Reach: reach})
	}
	return out
}

func TestIncident(t *testing.T) {
	twoMissing := &Etcd{Missing: []string{"m1", "m2"}, Needed: 1, Survivor: "m3"}
	for name, c := range map[string]struct {
		facts Facts
		// want are texts in their order.
		want []string
	}{
		"two are off": {
			Facts{Machines: machines(Silent, Silent, Running), Etcd: twoMissing, Data: &Data{All: true, Elsewhere: true}},
			[]string{
				"The cluster has no quorum: m1 and m2 do not respond", "Machine m3 reaches no other machine.", "I/O has stopped for all volumes, unless",
				"Start m1 and m2", "ashlar metadata recover as root on m3", "ashlar machine token", "salvage",
			},
		},
		"two are stopped": {
			Facts{Machines: machines(Stopped, Stopped, Running), Etcd: twoMissing, Data: &Data{All: true}},
			[]string{"reaches all machines. The ashlar service is not running on m1 and m2.", "all volumes.\n", "Run systemctl start ashlar on m1 and m2."},
		},
		"some volumes": {
			Facts{Machines: machines(Silent, Silent, Running, Running, Running), Etcd: twoMissing, Data: &Data{Stopped: []string{"db"}, Gateway: true}},
			[]string{"reaches m4 and m5, but not m1 and m2.", "I/O has stopped for some volumes."},
		},
		"only etcd fails": {
			Facts{Machines: machines(Running, Running, Running), Etcd: twoMissing, Data: &Data{Gateway: true}},
			[]string{"The cluster has no quorum\n", "I/O continues", "why etcd does not respond on m1 and m2"},
		},
		"no gateway": {
			Facts{Machines: machines(Silent, Silent, Running), Etcd: twoMissing, Data: &Data{}},
			[]string{"is unknown", "no gateway responds"},
		},
		"no member": {
			Facts{Machines: machines(Running, Running, Running), Etcd: &Etcd{}},
			[]string{"is unknown", "etcd port", "Only if all etcd members are lost for good, run ashlar metadata recover --empty as root on m3"},
		},
	} {
		c.facts.Self = "m3"
		i := c.facts.Incident()
		all := strings.Join([]string{i.GetTitle(), i.GetText(), i.GetImpact(), i.GetRemedy()}, "\n")
		rest := all
		for _, want := range c.want {
			var found bool
			_, rest, found = strings.Cut(rest, want)
			if !found {
				t.Errorf("%s: %q is missing or too early in:\n%s", name, want, all)
				break
			}
		}
		if strings.Contains(all, "I/O continues") != (name == "only etcd fails") {
			t.Errorf("%s: the impact is %q", name, i.GetImpact())
		}
	}
}

// TestLargeIncident: an incident fits into the headers of a response, and its public part names no volume.
func TestLargeIncident(t *testing.T) {
	facts := Facts{Machines: machines(make([]Reach, 500)...), Etcd: &Etcd{Needed: 1, Survivor: "m3"}, Data: &Data{}}
	for i := range 10000 {
		facts.Data.Stopped = append(facts.Data.Stopped, fmt.Sprint("payroll-", i))
	}
	i := facts.Incident()
	if size := proto.Size(i); size > 2000 || i.GetVolumeCount() != 10000 {
		t.Errorf("%d bytes for %d volumes", size, i.GetVolumeCount())
	}
	if public := Public(i); strings.Contains(public.String(), "payroll") || public.GetVolumeCount() != 0 {
		t.Errorf("anybody sees %v", public)
	}
}
