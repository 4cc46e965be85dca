package console

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

func TestRemedyButtons(t *testing.T) {
	actions := []*metav1.Action{
		{Command: "disk remove", Arguments: []string{"7", "--anyway"}},
		{Command: "disk remove", Arguments: []string{"8", "--cancel"}},
		{Command: "machine remove", Arguments: []string{"NAME"}, Incomplete: true},
		{Command: "machine remove", Arguments: []string{"m2.example"}},
		{Command: "volume show"},
		{Command: "command of a later release"},
		{Command: "cluster tasks"},
		{Command: "cluster tasks"},
	}
	for role, want := range map[string][]string{
		"viewer":   {"Show the tasks"},
		"operator": {"Show the tasks"},
		"admin":    {"Drain chunkserver 7", "Cancel the drain of chunkserver 8", "Remove machine m2.example", "Show the tasks"},
	} {
		var got []string
		for _, b := range (&visit{User: &metav1.User{Role: role}}).buttons(actions) {
			got = append(got, b.Label)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", role, got, want)
		}
	}
}

func TestButtonsAreForProposedCommands(t *testing.T) {
	for command := range commandButtons {
		if !slices.ContainsFunc(action.All, func(c action.Text) bool { return c.Actions()[0].Command == command }) {
			t.Errorf("no remedy proposes ashlar %s", command)
		}
	}
}

// TestNoteButtons: a note without actions, as from an older metaserver, has no buttons.
func TestNoteButtons(t *testing.T) {
	const note = "See ashlar cluster space."
	s := &metav1.ClusterStatusReply{Notes: []string{note}}
	v := &visit{User: &metav1.User{Role: "viewer"}, health: s}
	if got := v.NoteButtons(note); len(got) > 0 {
		t.Errorf("without actions: %v", got)
	}
	s.NotesWithActions = []*metav1.Note{{Text: "Another."}, {Text: note, Actions: []*metav1.Action{{Command: "cluster space"}}}}
	if got := v.NoteButtons(note); len(got) != 1 || got[0].To != "/space" {
		t.Errorf("with actions: %v", got)
	}
}
