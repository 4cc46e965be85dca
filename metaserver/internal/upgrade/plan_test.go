package upgrade

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/level"
)

func risks(all ...Risk) func(*Machine, time.Time) []Risk {
	return func(*Machine, time.Time) []Risk { return all }
}

// installed returns a healthy cluster of three machines that run v1.
func installed(version string) *Cluster {
	c := &Cluster{Level: level.Newest - 1, Risks: risks()}
	for _, name := range []string{"m1", "m2", "m3"} {
		c.Machines = append(c.Machines, &Machine{
			ID: name, Name: name, Active: name == "m1", Reporting: true, Running: []string{v1},
			Installed: &metav1.InstalledBinary{Version: version, Level: uint32(level.Newest), Pending: true},
		})
	}
	return c
}

func TestPlan(t *testing.T) {
	byHand := func(kind string) func(*Cluster) {
		return func(c *Cluster) {
			c.ByHand = []*metav1.UpgradeDaemon{{Kind: kind, Name: "x", Version: v1, Level: uint32(level.Oldest)}}
		}
	}
	for name, c := range map[string]struct {
		change         func(*Cluster)
		obstacle, note string
	}{
		"healthy":       {func(*Cluster) {}, "", ""},
		"forgotten":     {func(c *Cluster) { c.Machines[1].Installed.Version = v1 }, "1 on m2; 2 on m1, m3", ""},
		"broken binary": {func(c *Cluster) { c.Machines[1].Installed = &metav1.InstalledBinary{Error: "bad ELF"} }, "m2 cannot switch to its installed binary: bad ELF.", ""},
		"after finish":  {func(c *Cluster) { c.Level = level.Newest + 1 }, "cannot go back. Install version 1 there again", ""},
		"invalid file":  {func(c *Cluster) { c.Machines[1].ConfigError = "line 3" }, "m2 is invalid: line 3.", ""},
		"down":          {func(c *Cluster) { c.Machines[1].Reporting = false }, "m2 is not reporting", ""},
		"degraded": {func(c *Cluster) {
			c.Risks = risks(Risk{Text: "No quorum.", Remedy: action.Remedy{action.Words("Repair.")}})
		}, "No quorum. Repair.", ""},
		"rebuild":          {func(c *Cluster) { c.Risks = risks(Risk{Text: "A rebuild.", Temporary: true}) }, "", "wait before it restarts m2. A rebuild."},
		"crashing":         {func(c *Cluster) { c.Machines[0].Crashing = "etcd keeps failing" }, "", "Machine m1 goes first"},
		"all by hand":      {func(c *Cluster) { c.Machines = nil }, "SIGHUP", ""},
		"one by hand":      {byHand("gateway"), "", "started by hand: gateway x."},
		"other metaserver": {byHand("metaserver"), "", "metaserver x"},
	} {
		cluster := installed(v2)
		c.change(cluster)
		p := Plan(&Record{}, cluster)
		for _, list := range [][2]string{{strings.Join(p.GetObstacles(), " "), c.obstacle}, {strings.Join(p.GetNotes(), " "), c.note}} {
			if got, want := list[0], list[1]; !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
		if _, err := start(&Record{}, cluster, &metav1.StartUpgradeRequest{AcceptPause: true}, "u"); (err == nil) != (c.obstacle == "") {
			t.Errorf("%s: the start: %v", name, err)
		}
	}
	if _, err := start(&Record{}, installed(v2), &metav1.StartUpgradeRequest{Version: "3"}, "u"); err == nil {
		t.Error("an upgrade to another version than that of the caller's plan has started")
	}
}

func TestUnfinished(t *testing.T) {
	c := installed(v2)
	for state, blocks := range map[string]bool{"": false, Running: true, Paused: true, Stopped: true, "future": true, Canceled: false, Done: false} {
		if why, _ := Unfinished(&Record{State: state}, c); (why != "") != blocks {
			t.Errorf("state %q: %q", state, why)
		}
	}
	c.Machines[2].Installed.Level--
	if why, _ := Unfinished(&Record{}, c); !strings.Contains(why, "m3") {
		t.Errorf("with an older package on m3: %q", why)
	}
}
