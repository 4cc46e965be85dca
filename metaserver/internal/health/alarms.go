package health

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// addAlarms adds alarms to a cluster's status.
func (p *cluster) addAlarms(out *metav1.ClusterStatusReply, alarms []alarm.Alarm) {
	for _, a := range alarms {
		p.addAlarm(out, a, apistate.NewSteps(a.Remedy()))
	}
}

// addAlarm adds an alarm to a cluster's status, with the given remedy.
func (p *cluster) addAlarm(out *metav1.ClusterStatusReply, a alarm.Alarm, remedy apistate.Steps) {
	id, _ := a.With["chunkserver"].(layout.ChunkserverID)
	role, _ := a.With[roleKey].(string)
	text := a.Text()
	m := &metav1.Alarm{
		Id: a.Kind.ID, Severity: string(a.Kind.Severity), Title: a.Kind.GeneralTitle(), Text: text.Plain(), TextParts: apistate.NewParts(text),
		Chunkserver: uint64(id), Machine: a.Machine(), Role: role, Subject: a.Subject(), Objects: objects(a),
	}
	m.Steps, m.Remedy, m.Actions = remedy.Fields()

	p.alarms = append(p.alarms, a)
	out.Alarms = append(out.Alarms, m)
}

// addProblems sets the fields of a status that repeat its alarms. Call it when their remedies are final.
func addProblems(out *metav1.ClusterStatusReply) {
	for _, a := range out.GetAlarms() {
		out.Problems = append(out.Problems, a.GetText()+" "+a.GetRemedy())
	}
	out.Healthy = len(out.GetAlarms()) == 0
}

// addNotes adds notes to a cluster's status.
func addNotes(out *metav1.ClusterStatusReply, notes ...action.Text) {
	for _, n := range notes {
		out.Notes = append(out.Notes, n.Plain())
		if parts := apistate.NewParts(n); len(parts) > 0 {
			out.NotesWithActions = append(out.NotesWithActions, &metav1.Note{Text: n.Plain(), Actions: apistate.Actions(n), Parts: parts})
		}
	}
}

// removeNote removes a note from a cluster's status, if it is there.
func removeNote(out *metav1.ClusterStatusReply, note action.Text) {
	out.Notes = slices.DeleteFunc(out.Notes, func(text string) bool { return text == note.Plain() })
	out.NotesWithActions = slices.DeleteFunc(out.NotesWithActions, func(n *metav1.Note) bool { return n.GetText() == note.Plain() })
}

// objectKeys has the kind of object that each of these keys of alarm.With names.
var objectKeys = []struct{ key, kind string }{
	{"chunkserver", "chunkserver"},
	{"gateway", "gateway"},
	{"name", "metaserver"},
	{"initiator", "initiator"},
	{"volume", "volume"},
	{"target", "target"},
	{"pool", "pool"},
	{"copyset", "copyset"},
	{"repository", "repository"},
	{"channel", "channel"},
}

const (
	// listedKey is the key in alarm.With of the objects that problems.about has added.
	listedKey = "objects"
	// roleKey is the key in alarm.With of the role of a daemon that keeps failing.
	roleKey = "role"
	// objectsMax bounds the objects of one kind in an alarm or an incident.
	objectsMax = 100
)

// about adds objects to the last alarm, where its values have them only as part of a phrase.
func (p *problems) about(kind string, names ...string) {
	values := p.out[len(p.out)-1].With
	listed, _ := values[listedKey].([]*metav1.AlarmObject)
	for _, name := range first(names, objectsMax) {
		listed = append(listed, &metav1.AlarmObject{Kind: kind, Name: name})
	}
	values[listedKey] = listed
}

// objects returns what an alarm is about. The values of an alarm without a subject are only examples.
func objects(a alarm.Alarm) (out []*metav1.AlarmObject) {
	if a.Subject() != "" {
		for _, o := range objectKeys {
			if v, ok := a.With[o.key]; ok {
				out = append(out, &metav1.AlarmObject{Kind: o.kind, Name: action.Argument(v)})
			}
		}
	}
	listed, _ := a.With[listedKey].([]*metav1.AlarmObject)
	out = append(out, listed...)
	if a.Machine() != "" {
		out = append(out, &metav1.AlarmObject{Kind: "machine", Name: a.Machine()})
	}
	return out
}
