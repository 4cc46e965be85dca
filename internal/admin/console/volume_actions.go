package console

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// volumeAction is a button on the page of a volume.
type volumeAction struct {
	Label, URL string
	// Form names the form in volume-form.html that the button opens. It is empty if the action has a page of its own.
	Form string
}

// inbound reports whether a volume gets its content from backups, so that it cannot be used or changed.
func inbound(m *metav1.Volume) bool {
	return m.GetWork().GetKind() == "restore" || m.GetWork().GetKind() == "standby"
}

// volumeActions returns what the visitor can do with a volume, the main action first.
func (v *visit) volumeActions(m *metav1.Volume) []volumeAction {
	if !v.Changes() || inbound(m) {
		return nil
	}
	form := func(label, name string) volumeAction {
		return volumeAction{label, address("/volume", "name", m.GetName(), "form", name), name}
	}
	out := []volumeAction{
		{Label: "Bind to a host", URL: address("/bind", "name", m.GetName())},
		form("Resize", "resize"), form("Snapshot", "snapshot"), form("Clone", "clone"),
	}
	if !v.Limited() {
		out = append(out, form("Schedule", "schedule"), form("Back up", "backup"))
	}
	out = append(out, form("Space", "reserve"), form("Limits", "limit"), form("Labels", "label"), form("Rename", "rename"))
	if m.GetIdentity() != nil { // a binding needs the volume's own NAA
		out = out[1:]
	}
	if m.GetFill() != nil {
		out = slices.DeleteFunc(out, func(a volumeAction) bool { return a.Form == "snapshot" || a.Form == "backup" })
	}
	idle := m.GetWork() == nil && m.GetFill() == nil && !adminapi.Moving(m.GetMove())
	if idle && !v.Limited() {
		out = append(out, volumeAction{Label: "Move", URL: address("/move", "name", m.GetName())})
	}
	if idle && m.GetBase() != nil {
		out = append(out, form("Flatten", "flatten"))
	}
	if !adminapi.Moving(m.GetMove()) {
		out = append(out, form("Refresh", "refresh"))
	}
	if len(m.GetMappedTo()) > 0 {
		return append(out, form("Delete", "delete")) // it says what to do first
	}
	return append(out, volumeAction{Label: "Delete", URL: address("/confirm", "loss", "delete", "name", m.GetName())})
}

// sharedForms has the form of each action that has none of its own name.
var sharedForms = map[string]string{"unschedule": "schedule", "unlabel": "label"}

// openForm returns the form of an action that has not been carried out, or else that in the field "form". It is empty if
// the visitor has no such form.
func (v *visit) openForm(offered []volumeAction) string {
	do := v.r.PostForm.Get("do")
	name := cmp.Or(sharedForms[do], do, v.Field("form"))
	if !slices.ContainsFunc(offered, func(a volumeAction) bool { return a.Form == name }) {
		return ""
	}
	return name
}
