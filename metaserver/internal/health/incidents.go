package health

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// An incident is one cause with its consequences. incidents_causes.go says which alarms follow from which,
// incidents_titles.go which causes count as one, and incidents_impact.go what they mean for hosts.
// incidents_text.go has their details, and incidents_io.go decides whether I/O continues.
//
// Invariants:
//  1. Each alarm is in exactly one incident.
//  2. The remedies of the incidents are enough to end all alarms. An alarm is folded only if the remedy of its cause ends
//     it too, or if its own remedy becomes part of the incident's.
//  3. An incident says that I/O continues only if the gateways have measured that no command waits, and each copyset
//     has a leader and a majority that can append.
//  4. An incident names no internals (apistate.Internal) in its own words, and quotes at most one short cause. Its alarms
//     have the rest.

// remediesMax bounds the alarms of one kind whose texts and remedies an incident repeats.
const remediesMax = 3

// alarmNode is an alarm with its place in an incident.
type alarmNode struct {
	*metav1.Alarm
	index int
	// raised is the alarm with its values.
	raised alarm.Alarm
	// follows is the rule by which the alarm follows from others. It is nil for a cause.
	follows *consequence
	// cause is the alarm whose remedy alone ends this one, or nil.
	cause *alarmNode
	// parent leads to the node that stands for the incident, which has none.
	parent *alarmNode
}

func (a *alarmNode) is(kinds ...*alarm.Kind) bool {
	return slices.ContainsFunc(kinds, func(k *alarm.Kind) bool { return k.ID == a.GetId() })
}

func (a *alarmNode) critical() bool { return a.GetSeverity() == apistate.SeverityCritical }

// names returns the names of the alarm's objects of one kind.
func (a *alarmNode) names(kind string) (out []string) {
	for _, o := range a.GetObjects() {
		if o.GetKind() == kind {
			out = append(out, o.GetName())
		}
	}
	return out
}

func (a *alarmNode) root() *alarmNode {
	for a.parent != nil {
		a = a.parent
	}
	return a
}

// join puts the alarms of a's incident into that of b.
func (a *alarmNode) join(b *alarmNode) {
	if a.root() != b.root() {
		a.root().parent = b.root()
	}
}

// alarmList is some alarms of a status.
type alarmList []*alarmNode

// of returns the alarms of some kinds.
func (l alarmList) of(kinds ...*alarm.Kind) (out alarmList) {
	for _, a := range l {
		if a.is(kinds...) {
			out = append(out, a)
		}
	}
	return out
}

func (l alarmList) has(kinds ...*alarm.Kind) bool {
	return slices.ContainsFunc(l, func(a *alarmNode) bool { return a.is(kinds...) })
}

// names returns the distinct names of the alarms' objects of one kind, sorted.
func (l alarmList) names(kind string) (out []string) {
	for _, a := range l {
		out = append(out, a.names(kind)...)
	}
	return distinct(out)
}

// alarmObject is a kind of alarm with an object.
type alarmObject struct{ id, kind, name string }

// grouping groups the alarms of one status.
type grouping struct {
	*cluster
	status   *metav1.ClusterStatusReply
	all      alarmList
	byID     map[string]alarmList
	byObject map[alarmObject]alarmList
	// attachments returns the paths to a volume.
	attachments func(layout.VolumeID) []*catalog.Attachment
	// The others are computed on first use, because most alarms need none of them.
	placed     func() map[layout.CopysetID][]int
	stalled    func() []*catalog.VolumeRecord
	hosts      func() map[layout.VolumeID][]string
	continuity func() string
}

// addIncidents groups the alarms of a status by their causes. Call it when the status has all its alarms. attachments
// returns the paths to a volume.
func (p *cluster) addIncidents(out *metav1.ClusterStatusReply, attachments func(layout.VolumeID) []*catalog.Attachment) {
	nameFailingWorker(out)
	g := p.newGrouping(out, attachments)
	g.link()
	g.adoptNetworkRemedies()
	var roots alarmList
	members := map[*alarmNode]alarmList{}
	for _, a := range g.all {
		root := a.root()
		if members[root] == nil {
			roots = append(roots, root)
		}
		members[root] = append(members[root], a)
	}

	bySeverity := map[string][]*metav1.Incident{}
	for _, root := range roots {
		i := g.incident(members[root])
		bySeverity[i.GetSeverity()] = append(bySeverity[i.GetSeverity()], i)
	}
	out.Incidents = slices.Concat(bySeverity[apistate.SeverityCritical], bySeverity[apistate.SeverityWarning])
}

func (p *cluster) newGrouping(status *metav1.ClusterStatusReply, attachments func(layout.VolumeID) []*catalog.Attachment) *grouping {
	g := &grouping{cluster: p, status: status, byID: map[string]alarmList{}, byObject: map[alarmObject]alarmList{}, attachments: attachments}
	g.placed = sync.OnceValue(g.placeVolumes)
	g.stalled = sync.OnceValue(g.stalledVolumes)
	g.hosts = sync.OnceValue(g.hostsByVolume)
	g.continuity = sync.OnceValue(p.continuity)
	for i, a := range status.GetAlarms() {
		node := &alarmNode{Alarm: a, index: i, raised: p.alarms[i]}
		g.all = append(g.all, node)
		g.byID[a.GetId()] = append(g.byID[a.GetId()], node)
		for _, o := range a.GetObjects() {
			key := alarmObject{a.GetId(), o.GetKind(), o.GetName()}
			g.byObject[key] = append(g.byObject[key], node)
		}
	}
	return g
}

// raised returns the status's alarms of some kinds.
func (g *grouping) raised(kinds ...*alarm.Kind) (out alarmList) {
	for _, k := range kinds {
		out = append(out, g.byID[k.ID]...)
	}
	return out
}

// about returns the status's alarms of some kinds about an object.
func (g *grouping) about(object, name string, kinds ...*alarm.Kind) (out alarmList) {
	for _, k := range kinds {
		out = append(out, g.byObject[alarmObject{k.ID, object, name}]...)
	}
	return out
}

// link joins each consequence to its cause, and the causes that count as one.
func (g *grouping) link() {
	type familyKey struct {
		family *family
		key    string
	}
	firsts := map[familyKey]*alarmNode{}
	for _, a := range g.all {
		g.fold(a)
		f := g.familyOf(a)
		if a.follows != nil || f == nil || f.key == nil {
			continue
		}
		key := familyKey{f, f.key(g, a)}
		if firsts[key] == nil {
			firsts[key] = a
		}
		a.join(firsts[key])
	}
}

// fold joins an alarm to its causes, by the first rule that finds any.
func (g *grouping) fold(a *alarmNode) {
	for i := range consequences {
		rule := &consequences[i]
		if !a.is(rule.effects...) {
			continue
		}
		causes := rule.causes(g, a)
		if len(causes) == 0 {
			continue
		}
		if !rule.joint {
			causes = causes[:1]
		}
		for _, cause := range causes {
			a.join(cause)
		}
		a.follows = rule
		if len(causes) == 1 && rule.advises == nil {
			a.cause = causes[0]
		}
		return
	}
}

// incident describes the alarms of one incident, and sets their part_of.
func (g *grouping) incident(members alarmList) *metav1.Incident {
	rank := func(a *alarmNode) int {
		switch {
		case a.follows != nil:
			return 2
		case a.critical():
			return 0
		}
		return 1
	}
	slices.SortStableFunc(members, func(a, b *alarmNode) int { return rank(a) - rank(b) })
	out := &metav1.Incident{Id: members[0].GetId(), Severity: apistate.SeverityWarning}
	var causes, advising alarmList
	for _, a := range members {
		out.Alarms = append(out.Alarms, uint32(a.index))
		if a.critical() {
			out.Severity = apistate.SeverityCritical
		}
		if a.follows == nil {
			causes = append(causes, a)
		}
		if a.follows == nil || a.follows.advises != nil && a.follows.advises(g, a) {
			advising = append(advising, a)
		}
		if a.follows != nil && !a.critical() { // a reader may skip an alarm with part_of, and its cause may be a warning
			a.PartOf = out.GetId()
		}
	}
	out.Title = g.title(causes)
	text := g.text(causes)
	out.Text, out.TextParts = text.Plain(), apistate.NewParts(text)
	out.Steps, out.Remedy, out.Actions = g.steps(advising).Fields()
	g.addImpact(out, members)
	return out
}

// steps returns the remedy of an incident: the distinct remedies of some alarms.
func (g *grouping) steps(advising alarmList) (out apistate.Steps) {
	if remedy := g.spaceRemedy(advising).Or(g.linksRemedy(advising)).Or(g.clocksRemedy(advising)); !remedy.Empty() {
		return apistate.NewSteps(remedy)
	}

	// Restoring a quorum comes first, because most other remedies need one.
	advising = slices.Concat(advising.of(alarm.NoQuorum), advising)
	seen := map[string]bool{}
	advising = slices.DeleteFunc(advising, func(a *alarmNode) bool {
		repeated := seen[a.GetRemedy()]
		seen[a.GetRemedy()] = true
		return repeated
	})

	shown, omitted := fewOfEach(advising)
	var previous apistate.Steps
	for _, a := range shown {
		if n := len(out); n > 0 {
			out[n-1] = withFullStop(out[n-1])
		}
		out = append(out, withoutOpeningOf(previous, a.GetSteps())...)
		previous = a.GetSteps()
	}
	if omitted > 0 {
		out[len(out)-1] = withFullStop(out[len(out)-1])
		out = append(out, &metav1.RemedyStep{Text: fmt.Sprintf("The status then shows what to do about %d more.", omitted)})
	}
	return out
}

// withFullStop returns a step that another can follow. The last step of a remedy may end with a command instead.
func withFullStop(step *metav1.RemedyStep) *metav1.RemedyStep {
	if strings.HasSuffix(step.GetText(), ".") {
		return step
	}
	out := &metav1.RemedyStep{Text: step.GetText() + ".", Actions: step.GetActions(), Caption: step.GetCaption()}
	if parts := step.GetParts(); len(parts) > 0 {
		out.Parts = append(slices.Clone(parts), &metav1.TextPart{Text: "."})
	}
	return out
}

// withoutOpeningOf returns a remedy without the first steps that it shares with the previous one. A step with a command
// stays, and so does the last step.
func withoutOpeningOf(previous, steps apistate.Steps) apistate.Steps {
	for len(previous) > 1 && len(steps) > 1 {
		if steps[0].GetText() != previous[0].GetText() || len(steps[0].GetActions()) > 0 {
			break
		}
		previous, steps = previous[1:], steps[1:]
	}
	return steps
}

// spaceRemedy returns one remedy for several disks that lack space. It is empty for any other alarms.
func (g *grouping) spaceRemedy(advising alarmList) action.Remedy {
	if len(advising) < 2 || len(advising.of(spaceAlarms...)) < len(advising) {
		return nil
	}
	var zones []string
	for _, a := range advising {
		if g.fullBelow()[chunkserverOf(a)] != "" {
			return nil
		}
		zones = append(zones, g.Servers[chunkserverOf(a)].Zone)
	}
	zones = distinct(zones)
	add := action.Format(one(len(zones), "add a disk to zone %s", "add a disk to each of the zones %s"), format.Enumerate(zones, listMax))
	if d, managed := g.managed(g.Servers[chunkserverOf(advising[0])]); managed {
		add = action.Format("%s (%s)", add, d.add.On("").If(action.Otherwise))
	}
	return action.Remedy{action.Format("Free space with the commands that %s lists, or %s.", action.Space, add)}
}

// linksRemedy returns one remedy for gateways that have lost links. It is empty if there is any other cause.
func (g *grouping) linksRemedy(advising alarmList) action.Remedy {
	other := func(a *alarmNode) bool { return a.follows == nil && !lacksLink(g, a) }
	if slices.ContainsFunc(advising, other) {
		return nil
	}
	return g.linkRemedy(advising.names("gateway")...)
}

// fewOfEach returns the first remediesMax alarms of each kind, and the number of the others.
func fewOfEach(all alarmList) (few alarmList, omitted int) {
	counts := map[string]int{}
	for _, a := range all {
		counts[a.GetId()]++
		if counts[a.GetId()] <= remediesMax {
			few = append(few, a)
		}
	}
	return few, len(all) - len(few)
}

// machineNamed returns the machine with a name, or nil.
func (p *cluster) machineNamed(name string) *metav1.Machine {
	all := p.Machines()
	i := slices.IndexFunc(all, func(m *metav1.Machine) bool { return m.GetName() == name })
	if i < 0 {
		return nil
	}
	return all[i]
}

// lastSeen returns when a machine was last seen, or the zero time.
func lastSeen(m *metav1.Machine) time.Time {
	if m.GetLastSeenUnixMs() == 0 {
		return time.Time{}
	}
	return time.UnixMilli(m.GetLastSeenUnixMs())
}
