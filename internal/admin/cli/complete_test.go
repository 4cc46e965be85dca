package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// executeLine runs a command line with Execute, and returns the root command and the standard output.
func executeLine(t *testing.T, line string) (*cobra.Command, string) {
	t.Helper()
	root := &cobra.Command{Use: "ashlar"}
	root.AddCommand(Commands()...)
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(io.Discard)
	if err := Execute(t.Context(), root, strings.Fields(line)); err != nil {
		t.Fatal(err)
	}
	return root, out.String()
}

// TestOnlyCompletionsRegister: other command lines leave nothing in cobra's global map. Shells use both completion commands.
func TestOnlyCompletionsRegister(t *testing.T) {
	for line, want := range map[string]bool{
		"volume create --help":                   false,
		"__complete volume create --size=":       true,
		"__completeNoDesc volume create --size=": true,
	} {
		root, _ := executeLine(t, line)
		create, _, err := root.Find([]string{"volume", "create"})
		if err != nil {
			t.Fatal(err)
		}
		if _, registered := create.GetFlagCompletionFunc("size"); registered != want {
			t.Errorf("%s: registered is %v", line, registered)
		}
	}
}

func TestCompleteFileSystems(t *testing.T) {
	if _, out := executeLine(t, "__complete host attach db --fs="); out != "ext4\nxfs\n:4\n" {
		t.Errorf("got %q", out)
	}
}
