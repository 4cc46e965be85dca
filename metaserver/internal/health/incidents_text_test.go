package health

import (
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// placeholder matches a value in the text of an alarm.
var placeholder = regexp.MustCompile(`\{(\w+)\}`)

// exampleValues returns values for an alarm. Those that name internals in a real one do so here.
func exampleValues(kind *alarm.Kind) alarm.With {
	const internal = "copyset 1 on chunkserver 3"
	special := alarm.With{
		"chunkserver": layout.ChunkserverID(3), "machine": "m3", "cause": internal + ": timeout. Restart the chunkserver.",
		"copysets": internal, "example": internal, "peers": internal, "progress": internal, "daemon": internal,
		"daemons": internal, "state": internal, "phase": internal,
	}
	values := alarm.With{}
	for _, m := range placeholder.FindAllStringSubmatch(kind.Text+kind.Detail+kind.Remedy.Plain(), -1) {
		values[m[1]] = "x"
		if v, ok := special[m[1]]; ok {
			values[m[1]] = v
		}
	}
	return values
}

// TestIncidentsArePlain checks the incident of each kind of alarm, and the wording of every remedy and note. The random
// test of package life checks the incidents of a running cluster.
func TestIncidentsArePlain(t *testing.T) {
	malformed := regexp.MustCompile(`[{}]|%!|Restart the chunkserver`)
	for _, kind := range alarm.All {
		if kind.Metric != "" {
			continue
		}
		p := twoDown(3, 0)
		p.Cluster.Copysets = nil // a lost quorum would replace the remedy
		p.out = []alarm.Alarm{kind.Raise(exampleValues(kind))}
		i := p.group().GetIncidents()[0]
		text := strings.Join([]string{i.GetTitle(), i.GetImpact(), i.GetText(), i.GetRemedy()}, " | ")
		if apistate.Internal(text) != "" || malformed.MatchString(text) || strings.Contains(i.GetTitle(), "quorum") {
			t.Errorf("%s: %s", kind.ID, text)
		}
		if title := kind.GeneralTitle(); apistate.Internal(title) != "" || malformed.MatchString(title) {
			t.Errorf("%s: the alarm has the title %q", kind.ID, title)
		}
		marked(t, i.GetText(), i.GetTextParts())
		for _, step := range i.GetSteps() {
			marked(t, step.GetText(), step.GetParts())
		}
	}

	if senders := twoDown(3, 0).named([]placement.Daemon{{Chunkserver: 1}, {Gateway: 1}}); apistate.Internal(senders) != "" {
		t.Errorf("the alarms about links name %q", senders)
	}

	sources := []string{"*.go", "../auth/notes.go", "../upgrade/problem.go"}
	inspectSources(t, sources, notInStatus, func(at token.Position, n ast.Node) {
		call, ok := n.(*ast.CallExpr)
		if !ok || actionName(call.Fun) != "Format" && actionName(call.Fun) != "Words" {
			return
		}
		if text, _ := constantText(call.Args[0]); apistate.Internal(text) != "" {
			t.Errorf("%s: %q names internals", at, text)
		}
	})
}

// TestPlainTitles checks the titles in the table that TestIncidentsArePlain does not see: the plural forms, and those of
// the kinds that share a clause.
func TestPlainTitles(t *testing.T) {
	for _, kind := range alarm.All {
		singular := placeholder.FindAllString(kind.Title, -1)
		if len(singular) > 1 || len(singular) == 1 && titleNames[singular[0]] == nil {
			t.Errorf("%s: the title %q has the placeholders %q", kind.ID, kind.Title, singular)
		}
		if p := kind.Plural; p != "" && (!slices.Equal(placeholder.FindAllString(p, -1), singular) || apistate.Internal(p) != "") {
			t.Errorf("%s: the plural %q does not fit %q", kind.ID, p, kind.Title)
		}
	}
	for _, f := range families {
		for _, kind := range f.kinds[1:] {
			if first := f.kinds[0]; f.title == nil && (kind.Title != first.Title || kind.Plural != first.Plural) {
				t.Errorf("%s and %s share a clause, but not their titles", first.ID, kind.ID)
			}
		}
	}
}

// marked returns a text with brackets around its parts, and checks that they add up to the text.
func marked(t *testing.T, text string, parts []*metav1.TextPart) (out string) {
	t.Helper()
	joined := ""
	for _, p := range parts {
		joined += p.GetText()
		if p.GetKind() == "" {
			out += p.GetText()
		} else {
			out += fmt.Sprintf("[%s %d %s]", p.GetKind(), uint64(p.GetUnixMs())+p.GetChunkserver(), p.GetText())
		}
	}
	if len(parts) > 0 && joined != text {
		t.Errorf("the parts of %q add up to %q", text, joined)
	}
	return out
}

// TestPartsOfIncidents: values keep their kind on the way into an alarm and its incident.
func TestPartsOfIncidents(t *testing.T) {
	p := twoDown(3, 0)
	p.Cluster.Copysets = nil
	p.out = nil
	p.raise(alarm.ChunkserverDown, alarm.With{"chunkserver": layout.ChunkserverID(3), "disk": "d", "since": lastHeard(time.UnixMilli(1000))})
	p.advise(action.Remedy{action.Format("See %s", action.ServiceLog)})
	status := p.group()
	a, i := status.GetAlarms()[0], status.GetIncidents()[0]
	step := withFullStop(i.GetSteps()[0])
	for _, c := range []struct{ got, begins, ends string }{
		{marked(t, a.GetText(), a.GetTextParts()), "[disk 3 Disk 3] (d) is down", "last seen [time 1000 1970-01-01T00:00:01Z]."},
		{marked(t, i.GetText(), i.GetTextParts()), "[disk 3 Disk 3] (", "is down, last seen [time 1000 1970-01-01T00:00:01Z]."},
		{marked(t, step.GetText(), step.GetParts()), "See ", "[command 0 journalctl -u ashlar]."},
	} {
		if !strings.HasPrefix(c.got, c.begins) || !strings.HasSuffix(c.got, c.ends) {
			t.Errorf("got %q, want %q … %q", c.got, c.begins, c.ends)
		}
	}
}

// TestIncidentQuotesOneShortCause: the alarms keep the whole errors.
func TestIncidentQuotesOneShortCause(t *testing.T) {
	const cause = "/srv/d is not writable. It used to be, and now it is not. Check it, and start the chunkserver again"
	p := twoDown(3, 0)
	p.out = nil
	for _, volume := range []string{"a", "b"} {
		p.raise(alarm.VolumeUnreconciled, alarm.With{"volumes": volume, "cause": cause})
	}
	p.Cluster.Copysets = nil
	p.daemonFailing(p.machineNamed("m3"), &metav1.MachineDaemon{Role: clusterview.RoleEtcd, Error: cause})
	status := p.group()
	if len(status.GetIncidents()) != 2 {
		t.Fatalf("the incidents are %q", titles(status))
	}
	for _, i := range status.GetIncidents() {
		if strings.Count(i.GetText(), ": /srv/d is not writable.") != 1 || strings.Contains(i.GetText(), "It used to be") {
			t.Errorf("the text is %q", i.GetText())
		}
	}
	for _, a := range status.GetAlarms() {
		if !strings.Contains(a.GetText(), cause) {
			t.Errorf("the alarm is %q", a.GetText())
		}
	}
}

// TestWrongClockNamesItsMachine: the alarms compare with the active metaserver, whose own clock may be the wrong one.
func TestWrongClockNamesItsMachine(t *testing.T) {
	skewed := func(id layout.ChunkserverID) []alarm.Alarm {
		machine := "m" + id.String()
		return []alarm.Alarm{
			alarm.ChunkserverClock.Raise(alarm.With{"chunkserver": id, "time": -2 * time.Hour}),
			alarm.GatewayClock.Raise(alarm.With{"gateway": action.Name(machine), "time": -2 * time.Hour}).On(machine),
		}
	}
	for name, c := range map[string]struct {
		active string
		alarms []alarm.Alarm
	}{
		"another machine":          {"m1", append(skewed(2), alarm.MachineClock.Raise(alarm.With{"machine": "m2"}))},
		"the active one, a little": {"m2", append(skewed(1), skewed(3)...)},
		"the active one, far":      {"m2", append(skewed(1), alarm.MetaserverClock.Raise(alarm.With{"time": "then"}))},
	} {
		p := twoDown(3, 0)
		p.machineNamed(c.active).KnownDaemons = []*metav1.MachineDaemon{{Role: clusterview.RoleMetaserver, Active: true}}
		p.out = c.alarms
		all := p.group().GetIncidents()
		if len(all) != 1 || all[0].GetTitle() != "The clock of m2 is wrong" || !strings.HasPrefix(all[0].GetText(), "The clocks differ by 2h0m0s.") ||
			all[0].GetRemedy() != "Check time synchronization on m2 (timedatectl)." {
			t.Errorf("%s: the incidents are %v", name, all)
		}
	}
}
