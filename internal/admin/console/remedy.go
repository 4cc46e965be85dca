package console

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// button does in the console what a command in a remedy does.
type button struct {
	Label string
	// To is the page that the button opens. If it is empty, the button starts or cancels the drain of a chunkserver.
	To, Drain string
	Cancel    bool
	// Conditional is set if the action is not the next one, but applies only under a condition. It is shown as a link.
	Conditional bool
}

// buttonsMax limits the buttons of one remedy.
const buttonsMax = 4

// commandButtons has the button for each command that the console can do. role says who gets it; nil means everyone.
// button returns the zero value if the action lacks an argument that it needs.
var commandButtons = map[string]struct {
	role   func(*visit) bool
	button func(*visit, *metav1.Action) button
}{
	"disk replace":           {(*visit).Administers, diskReplaceButton},
	"disk add":               {(*visit).Administers, linkTo("Show the free drives", "/disks#free")},
	"gateway remove":         {(*visit).Administers, removeButton("gateway")},
	"machine remove":         {(*visit).Administers, removeButton("machine")},
	"disk remove":            {(*visit).Administers, diskRemoveButton},
	"volume show":            {nil, volumeButton},
	"volume resize":          {nil, volumeButton},
	"volume delete":          {nil, volumeButton},
	"volume move":            {(*visit).Changes, moveButton},
	"volume fill":            {nil, fillButton},
	"backup create":          {nil, volumeButton},
	"machine ok-to-stop":     {nil, machineButton},
	"machine maintenance":    {nil, machineButton},
	"cluster salvage":        {nil, salvageButton},
	"backup jobs":            {nil, linkTo("Show the jobs", "/jobs")},
	"backup delete":          {nil, linkTo("Show the backups", "/backups")},
	"backup orphans list":    {nil, linkTo("Show these backups", "/backups#orphans")},
	"worker":                 {nil, linkTo("Show the workers", "/backups#workers")},
	"worker list":            {nil, linkTo("Show the workers", "/backups#workers")},
	"standby list":           {nil, linkTo("Show the standbys", "/standby")},
	"cluster upgrade status": {nil, linkTo("Show the upgrade", "/upgrade")},
	"cluster upgrade start":  {nil, linkTo("Show the upgrade", "/upgrade")},
	"cluster upgrade resume": {nil, linkTo("Show the upgrade", "/upgrade")},
	"cluster upgrade finish": {nil, linkTo("Show the upgrade", "/upgrade")},
	"cluster shutdown":       {nil, linkTo("Show the shutdown", "/shutdown")},
	"cluster notify test":    {nil, linkTo("Show the notifications", "/notifications")},
	"cluster notify remove":  {nil, linkTo("Show the notifications", "/notifications")},
	"machine token":          {(*visit).Administers, linkTo("Get a join command", "/machines#add")},
	"pool set":               {(*visit).Administers, linkTo("Change the pool", "/pools")},
	"cluster audit":          {(*visit).Administers, linkTo("Show the audit log", "/audit")},
	"cluster tasks":          {nil, linkTo("Show the tasks", "/work")},
	"cluster space":          {nil, linkTo("Show what uses the space", "/space")},
	"gateway list":           {nil, linkTo("Show the gateways", "/gateways")},
	"session list":           {nil, linkTo("Show the hosts", "/hosts")},
	"volume list":            {nil, linkTo("Show the volumes", "/volumes")},

	"volume snapshot default-schedule": {nil, linkTo("Set up backups", "/default-schedules")},
}

func linkTo(label, to string) func(*visit, *metav1.Action) button {
	return func(*visit, *metav1.Action) button { return button{Label: label, To: to} }
}

// operand returns the first argument of an action, or "" if it has none or is incomplete.
func operand(a *metav1.Action) string {
	if a.GetIncomplete() || len(a.GetArguments()) == 0 {
		return ""
	}
	return a.GetArguments()[0]
}

func diskRemoveButton(v *visit, a *metav1.Action) button {
	switch id := operand(a); {
	case id == "" || strings.Contains(id, "/"): // a path means the command on the machine
		return button{}
	case slices.Contains(a.GetArguments(), "--cancel"):
		return button{Label: "Cancel the drain of " + v.diskLabel(id), Drain: id, Cancel: true}
	case slices.Contains(a.GetArguments(), "--anyway") && action.Condition(a.GetCondition()) == action.Lost:
		return button{Label: "Give up " + v.diskLabel(id), To: address("/remove", "kind", "chunkserver", "name", id, "anyway", "yes")}
	case slices.Contains(a.GetArguments(), "--anyway"):
		return button{Label: "Drain " + v.diskLabel(id), Drain: id}
	}
	return removeButton("chunkserver")(v, a)
}

func diskReplaceButton(v *visit, a *metav1.Action) button {
	id := operand(a)
	if id == "" {
		return button{}
	}
	return button{Label: "Replace " + v.diskLabel(id), To: address("/replace-disk", "id", id)}
}

func removeButton(kind string) func(*visit, *metav1.Action) button {
	return func(v *visit, a *metav1.Action) button {
		name := operand(a)
		if name == "" {
			return button{}
		}
		label := kind + " " + name
		if kind == "chunkserver" {
			label = v.diskLabel(name)
		}
		return button{Label: "Remove " + label, To: address("/remove", "kind", kind, "name", name)}
	}
}

// volumeButton opens the first volume of an action.
func volumeButton(_ *visit, a *metav1.Action) button {
	name, _, _ := strings.Cut(operand(a), ",")
	if name == "" {
		return button{}
	}
	return button{Label: "Open volume " + name, To: address("/volume", "name", name)}
}

// moveButton opens the plan of a move, or the page on which it can be canceled. Neither changes anything.
func moveButton(_ *visit, a *metav1.Action) button {
	name := operand(a)
	if name == "" {
		return button{}
	}
	if slices.Contains(a.GetArguments(), "--cancel") {
		return button{Label: "Open volume " + name, To: address("/volume", "name", name)}
	}
	return button{Label: "Move volume " + name, To: address("/move", "name", name)}
}

func machineButton(_ *visit, a *metav1.Action) button {
	name := operand(a)
	if name == "" {
		return button{}
	}
	return button{Label: "Open machine " + name, To: machineAddress(name)}
}

// salvageButton opens the plan of a salvage, which changes nothing.
func salvageButton(_ *visit, a *metav1.Action) button {
	b := button{Label: "Plan a salvage", To: "/salvage"}
	if arguments := a.GetArguments(); len(arguments) == 2 && arguments[0] == "--lost" {
		b.To = address("/salvage", "lost", arguments[1])
	}
	return b
}

// buttons returns the buttons for some actions, in their order, as far as the visitor may use them.
func (v *visit) buttons(actions []*metav1.Action) (out []button) {
	for _, a := range actions {
		c, ok := commandButtons[a.GetCommand()]
		if !ok || c.role != nil && !c.role(v) {
			continue
		}
		b := c.button(v, a)
		b.Conditional = a.GetCondition() != ""
		out = addButton(out, b)
	}
	return out[:min(len(out), buttonsMax)]
}

// addButton appends a button, unless it has no label or the list has one with that label.
func addButton(list []button, b button) []button {
	if b.Label == "" || slices.ContainsFunc(list, func(other button) bool { return other.Label == b.Label }) {
		return list
	}
	return append(list, b)
}

// noteDetails returns the commands and the parts of a note of the status, or nil if it has only words.
func (v *visit) noteDetails(note string) *metav1.Note {
	for _, n := range v.health.GetNotesWithActions() {
		if n.GetText() == note {
			return n
		}
	}
	return nil
}

// NoteProse returns the pieces of a note of the status.
func (v *visit) NoteProse(note string) []piece { return v.Prose(note, v.noteDetails(note).GetParts()) }

// NoteButtons returns the buttons for the commands in a note of the status.
func (v *visit) NoteButtons(note string) []button { return v.buttons(v.noteDetails(note).GetActions()) }

// subjectButton returns the button for the page of an alarm's subject, or the zero value.
func (v *visit) subjectButton(a *metav1.Alarm) button {
	switch {
	case a.GetChunkserver() != 0:
		return button{Label: "Open " + v.diskLabel(text(a.GetChunkserver())), To: diskAddress(a.GetChunkserver())}
	case a.GetMachine() != "":
		return button{Label: "Open machine " + a.GetMachine(), To: machineAddress(a.GetMachine())}
	case slices.Contains([]string{"salvage-running", "salvage-stuck", "volume-salvaged"}, a.GetId()):
		return button{Label: "Show the salvage", To: "/salvage"}
	}
	return button{}
}

// IncidentButtons returns buttons for the subjects of an incident's cause, and those of its remedy. None leads to this page.
func (v *visit) IncidentButtons(i incident) (out []button) {
	for _, a := range i.Members {
		if a.GetId() == i.GetId() && len(out) < buttonsMax {
			out = addButton(out, v.subjectButton(a))
		}
	}
	for _, b := range v.buttons(i.GetActions()) {
		out = addButton(out, b)
	}
	q := v.r.URL.Query()
	q.Del("done")
	return slices.DeleteFunc(out, func(b button) bool { return b.To == v.r.URL.Path+"?"+q.Encode() })
}
