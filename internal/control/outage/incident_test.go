package outage

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// machines returns m1, m2 and so on with the given results.
func machines(results ...probe.Result) (out []*Machine) {
	for i, reach := range results {
		out = append(out, &Machine{Name: fmt.Sprint("m", i+1), Outcome: probe.Outcome{Result: reach, MTU: 9000, PeerMTU: 9000}})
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
			Facts{Machines: machines(probe.Silent, probe.Silent, probe.Works), Etcd: twoMissing, Data: &Data{All: true, Elsewhere: true}},
			[]string{
				"The cluster has no quorum: m1 and m2 do not respond", "Machine m3 reaches no other machine.", "I/O has stopped for all volumes, unless",
				"Start m1 and m2", "ashlar recover as root on m3", "ashlar machine token", "salvage",
			},
		},
		"two are stopped": {
			Facts{Machines: machines(probe.Refused, probe.Refused, probe.Works), Etcd: twoMissing, Data: &Data{All: true}},
			[]string{"reaches all machines. The ashlar service is not running on m1 and m2.", "all volumes.\n", "Run systemctl start ashlar on m1 and m2."},
		},
		"some volumes": {
			Facts{Machines: machines(probe.Silent, probe.Silent, probe.Works, probe.Works, probe.Works), Etcd: twoMissing, Data: &Data{Stopped: []string{"db"}, Gateway: true}},
			[]string{"reaches m4 and m5, but not m1 and m2.", "I/O has stopped for some volumes."},
		},
		"only etcd fails": {
			Facts{Machines: machines(probe.Works, probe.Works, probe.Works), Etcd: twoMissing, Data: &Data{Gateway: true}},
			[]string{"The cluster has no quorum\n", "I/O continues", "why the metadata store does not respond on m1 and m2"},
		},
		"no gateway": {
			Facts{Machines: machines(probe.Silent, probe.Silent, probe.Works), Etcd: twoMissing, Data: &Data{}},
			[]string{"is unknown", "no gateway responds"},
		},
		"the fault of a machine that is no voter": {
			Facts{Machines: machines(probe.Silent, probe.Silent, probe.Works, probe.SmallOnly), Etcd: twoMissing},
			[]string{"The cluster has no quorum: m1 and m2 do not respond", "ashlar recover"},
		},
		"a restored witness": {
			Facts{
				Machines: machines(probe.Silent, probe.Works, probe.Works), Data: &Data{All: true},
				Etcd: &Etcd{Missing: []string{"m1"}, Needed: 1, Survivor: "m2", Restored: []string{"m3"}},
			},
			[]string{"no quorum: m3 was restored to an earlier state", "older copy", "I/O has stopped", "Start m1", "ashlar recover as root on m2", "salvage"},
		},
		"a restored machine alone": {
			Facts{Machines: machines(probe.Silent, probe.Silent, probe.Works), Etcd: &Etcd{Needed: 1, Restored: []string{"m3"}}},
			[]string{"m3 was restored", "Start m1 and m2", "Only if no machine with newer", "ashlar recover as root on m3, which continues"},
		},
		"two restored machines": {
			Facts{Machines: machines(probe.Works, probe.Works, probe.Works), Etcd: &Etcd{Needed: 1, Survivor: "m2", Restored: []string{"m3", "m1"}}},
			[]string{"m1 and m3 were restored", "If m2 was running", "recover as root on m2", "\nOtherwise", "stop ashlar there", "recover as root on m1"},
		},
		"different histories": {
			Facts{
				Machines: machines(probe.Works, probe.Works, probe.Works),
				Etcd:     &Etcd{Needed: 1, Survivor: "m2", Restored: []string{"m3"}, Diverged: []string{"m1"}},
			},
			[]string{"m3 was restored", "m1 and m2 have different metadata", "If m2 was running", "recover as root on m2", "\nOtherwise", "recover as root on m1"},
		},
		"no member": {
			Facts{Machines: machines(probe.Works, probe.Works, probe.Works), Etcd: &Etcd{}},
			[]string{"is unknown", "the firewalls", "Only if all copies of the metadata are lost for good, run ashlar recover as root on m3"},
		},
	} {
		c.facts.Self = "m3"
		i := c.facts.Incident()
		if word := apistate.Internal(strings.Join([]string{i.GetTitle(), i.GetText(), i.GetImpact(), i.GetRemedy()}, " ")); word != "" {
			t.Errorf("%s: the incident has the word %q: %v", name, word, i)
		}
		all := strings.Join(append([]string{i.GetTitle(), i.GetText(), i.GetImpact()}, apistate.Steps(i.GetSteps()).Texts()...), "\n")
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

// TestCutOff: a machine whose network works only in part names that fault. It neither blames the others nor proposes a recovery.
func TestCutOff(t *testing.T) {
	for result, wanted := range map[probe.Result][]string{
		probe.SmallOnly: {"Large packets do not pass between m3 and m1, m2", "The MTU is 9000 on m3", "ping -c 3 -M do -s 8972", "ashlar cluster status on m1"},
		probe.Slow:      {"The network between m3 and m1, m2 is slow or loses packets"},
	} {
		for _, etcd := range []*Etcd{nil, {}, {External: true}, {Missing: []string{"m1", "m2"}, Needed: 1, Survivor: "m3"}} {
			facts := Facts{Self: "m3", Machines: machines(result, result, probe.Works), Etcd: etcd, Data: &Data{All: true, Stopped: []string{"db"}}}
			i := facts.Incident()
			all := strings.Join([]string{i.GetTitle(), i.GetText(), i.GetImpact(), i.GetRemedy()}, "\n")
			for _, text := range wanted {
				if !strings.Contains(all, text) {
					t.Errorf("%q is missing in:\n%s", text, all)
				}
			}
			for _, text := range []string{"recover", "no quorum", "has stopped", "Start "} {
				if strings.Contains(all, text) || len(i.GetVolumes()) > 0 {
					t.Errorf("%q or a volume is in:\n%s", text, all)
				}
			}
		}
	}
}

// TestLargeIncident: an incident fits into the headers of a response, and its public part names no volume.
func TestLargeIncident(t *testing.T) {
	facts := Facts{Machines: machines(slices.Repeat([]probe.Result{probe.Silent}, 500)...), Etcd: &Etcd{Needed: 1, Survivor: "m3"}, Data: &Data{}}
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
