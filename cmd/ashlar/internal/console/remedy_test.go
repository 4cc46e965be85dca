package console

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestRemedyButtons(t *testing.T) {
	const remedy = "Drain it (ashlar chunkserver drain 7), cancel (ashlar chunkserver drain 8 --cancel), or run ashlar machine remove m2.example. See ashlar cluster tasks."
	for role, want := range map[string][]string{
		"viewer":   {"Show the tasks"},
		"operator": {"Drain chunkserver 7", "Cancel the drain of chunkserver 8", "Show the tasks"},
		"admin":    {"Drain chunkserver 7", "Cancel the drain of chunkserver 8", "Remove machine m2.example", "Show the tasks"},
	} {
		var got []string
		for _, b := range (&visit{User: &metav1.User{Role: role}}).Buttons(remedy) {
			got = append(got, b.Label)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", role, got, want)
		}
	}
}
