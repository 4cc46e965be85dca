package console

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// button does in the console what a command in a remedy does.
type button struct {
	Label string
	// To is the page that the button opens. If it is empty, the button starts or cancels the drain of a chunkserver.
	To, Drain string
	Cancel    bool
}

// buttonsMax limits the buttons of one remedy.
const buttonsMax = 4

// commandButtons has the button for each command that the console can do. role says who gets it; nil means everyone.
// button returns the zero value if the action lacks an argument that it needs.
var commandButtons = map[string]struct {
	role   func(*visit) bool
	button func(*metav1.Action) button
}{
	"chunkserver drain":      {(*visit).Changes, drainButton},
	"chunkserver remove":     {(*visit).Administers, removeButton("chunkserver")},
	"gateway remove":         {(*visit).Administers, removeButton("gateway")},
	"machine remove":         {(*visit).Administers, removeButton("machine")},
	"volume show":            {nil, volumeButton},
	"volume resize":          {nil, volumeButton},
	"volume delete":          {nil, volumeButton},
	"backup create":          {nil, volumeButton},
	"machine ok-to-stop":     {nil, machineButton},
	"machine maintenance":    {nil, machineButton},
	"backup jobs":            {nil, linkTo("Show the jobs", "/jobs")},
	"backup verify":          {nil, linkTo("Show the backups", "/backups")},
	"backup delete":          {nil, linkTo("Show the backups", "/backups")},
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
	"machine token":          {(*visit).Administers, linkTo("Add a machine", "/machines#add")},
	"pool set":               {(*visit).Administers, linkTo("Change the pool", "/pools")},
	"cluster audit":          {(*visit).Administers, linkTo("Show the audit log", "/audit")},
	"cluster tasks":          {nil, linkTo("Show the tasks", "/work")},
	"cluster space":          {nil, linkTo("Show what uses the space", "/space")},
	"gateway list":           {nil, linkTo("Show the gateways", "/cluster#gateways")},
	"volume list":            {nil, linkTo("Show the volumes", "/volumes")},
}

func linkTo(label, to string) func(*metav1.Action) button {
	return func(*metav1.Action) button { return button{Label: label, To: to} }
}

// operand returns the first argument of an action, or "" if it has none or is incomplete.
func operand(a *metav1.Action) string {
	if a.GetIncomplete() || len(a.GetArguments()) == 0 {
		return ""
	}
	return a.GetArguments()[0]
}

func drainButton(a *metav1.Action) button {
	switch id := operand(a); {
	case id == "":
		return button{}
	case slices.Contains(a.GetArguments(), "--cancel"):
		return button{Label: "Cancel the drain of chunkserver " + id, Drain: id, Cancel: true}
	default:
		return button{Label: "Drain chunkserver " + id, Drain: id}
	}
}

func removeButton(kind string) func(*metav1.Action) button {
	return func(a *metav1.Action) button {
		name := operand(a)
		if name == "" {
			return button{}
		}
		return button{Label: "Remove " + kind + " " + name, To: address("/remove", "kind", kind, "name", name)}
	}
}

// volumeButton opens the first volume of an action.
func volumeButton(a *metav1.Action) button {
	name, _, _ := strings.Cut(operand(a), ",")
	if name == "" {
		return button{}
	}
	return button{Label: "Open volume " + name, To: address("/volume", "name", name)}
}

func machineButton(a *metav1.Action) button {
	name := operand(a)
	if name == "" {
		return button{}
	}
	return button{Label: "Open machine " + name, To: machineAddress(name)}
}

// buttons returns the buttons for some actions, in their order, as far as the visitor may use them.
func (v *visit) buttons(actions []*metav1.Action) (out []button) {
	for _, a := range actions {
		c, ok := commandButtons[a.GetCommand()]
		if !ok || c.role != nil && !c.role(v) {
			continue
		}
		if b := c.button(a); b != (button{}) && !slices.Contains(out, b) {
			out = append(out, b)
		}
	}
	return out[:min(len(out), buttonsMax)]
}

// NoteButtons returns the buttons for the commands in a note of the status.
func (v *visit) NoteButtons(s *metav1.ClusterStatusReply, note string) []button {
	for _, n := range s.GetNotesWithActions() {
		if n.GetText() == note {
			return v.buttons(n.GetActions())
		}
	}
	return nil
}

// AlarmButtons returns a button for the page of an alarm's subject, and those of its remedy. None leads to this page.
func (v *visit) AlarmButtons(a *metav1.Alarm) (out []button) {
	switch {
	case a.GetChunkserver() != 0:
		out = append(out, button{Label: "Open chunkserver " + text(a.GetChunkserver()), To: diskAddress(a.GetChunkserver())})
	case a.GetMachine() != "":
		out = append(out, button{Label: "Open machine " + a.GetMachine(), To: machineAddress(a.GetMachine())})
	case slices.Contains([]string{"no-quorum", "salvage-running", "salvage-stuck", "volume-salvaged"}, a.GetId()):
		out = append(out, button{Label: "Salvage page", To: "/salvage"})
	}
	for _, b := range v.buttons(a.GetActions()) {
		if !slices.Contains(out, b) {
			out = append(out, b)
		}
	}
	q := v.r.URL.Query()
	q.Del("done")
	return slices.DeleteFunc(out, func(b button) bool { return b.To == v.r.URL.Path+"?"+q.Encode() })
}
