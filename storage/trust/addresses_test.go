package trust_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

func TestMergeAddresses(t *testing.T) {
	type entry = metav1.MachineAddresses
	kept := &metav1.ClusterAddresses{ClusterId: []byte{1}, Machines: []*entry{{Id: "1", Name: "m", Address: "kept", ChangedUnixMs: 5}}}
	for name, tc := range map[string]struct {
		cluster byte
		got     *entry
		removed string
		want    string
	}{
		"newer":           {1, &entry{Id: "1", Name: "m", Address: "got", ChangedUnixMs: 6}, "", "got"},
		"older":           {1, &entry{Id: "1", Name: "m", Address: "got", ChangedUnixMs: 4}, "", "kept"},
		"confirmed":       {1, &entry{Id: "1", Name: "m", Address: "got", ChangedUnixMs: 4, Confirmed: true}, "", "got"},
		"not listed":      {1, &entry{Id: "2", Name: "n", Address: "got"}, "", "kept got"},
		"removed":         {1, &entry{Id: "2", Name: "n", Address: "got"}, "1", "got"},
		"restored":        {1, &entry{Id: "2", Name: "n", Address: "got"}, "2", "kept"},
		"joined again":    {1, &entry{Id: "2", Name: "m", Address: "got"}, "", "got"},
		"another cluster": {2, &entry{Id: "2", Name: "n", Address: "got"}, "", "got"},
	} {
		var got []string
		for _, m := range trust.MergeAddresses(kept, &metav1.ClusterAddresses{ClusterId: []byte{tc.cluster}, Machines: []*entry{tc.got}}, []string{tc.removed}).GetMachines() {
			got = append(got, m.GetAddress())
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %v, want %s", name, got, tc.want)
		}
	}
}

// TestStoredAddresses: a running daemon follows edits, survives a damaged file and repairs it, and ignores another
// cluster.
func TestStoredAddresses(t *testing.T) {
	c := trusttest.Closed(t)
	id := c.Machine(t, trust.Gateway)
	file := filepath.Join(id.Dir(), "addresses.json")
	has := func(after string, err error, want ...string) {
		t.Helper()
		if got := trust.MetaserverAddresses(id.Addresses()); err != nil || !slices.Equal(got, want) {
			t.Errorf("after %s: %v, %v, want %v", after, got, err, want)
		}
	}
	list := &metav1.ClusterAddresses{
		ClusterId: c.ID[:], Metaservers: []string{"a:1"}, Machines: []*metav1.MachineAddresses{{Id: "1", Name: "m", Metaservers: []string{"a:1"}, Confirmed: true}},
	}
	has("a list", id.LearnAddresses(list), "a:1")
	has("another cluster's list", id.LearnAddresses(&metav1.ClusterAddresses{ClusterId: []byte{1}, Metaservers: []string{"x:1"}}), "a:1")
	has("a move", trust.MoveMachine(id.Dir(), "m", "fd00::1"), "[fd00::1]:1")
	has("an addition", trust.AddMetaservers(id.Dir(), []string{"b:1"}), "b:1", "[fd00::1]:1")
	has("damage", os.WriteFile(file, []byte("{"), 0o644), "b:1", "[fd00::1]:1")
	has("the same list again", id.LearnAddresses(list), "a:1")
	has("the loss of the file", os.Remove(file), "a:1")
	has("the same list again", id.LearnAddresses(list), "a:1")
	if a, err := trust.ReadAddresses(id.Dir()); err != nil || len(a.GetMachines()) != 1 {
		t.Errorf("the file has %v, %v", a, err)
	}
	if err := trust.MoveMachine(id.Dir(), "n", "c"); err == nil || !strings.Contains(err.Error(), "it knows m") {
		t.Errorf("an unknown machine: %v", err)
	}
}
