package cli

import (
	"slices"
	"testing"

	"github.com/spf13/cobra"
)

// leaves returns the verbs below a command.
func leaves(c *cobra.Command) []*cobra.Command {
	if !c.HasSubCommands() {
		return []*cobra.Command{c}
	}
	var out []*cobra.Command
	for _, l := range c.Commands() {
		out = append(out, leaves(l)...)
	}
	return out
}

// TestLeaves: the verbs work below a command that brings nothing.
func TestLeaves(t *testing.T) {
	t.Setenv(MetaEnv, "m:1,m:2")
	for _, c := range Commands() {
		for _, leaf := range leaves(c) {
			// These need no cluster, or their token names it.
			if c.Name() == "context" || slices.Contains([]string{"machine join", "machine upgrade", "chunkserver init", "backup extract", "backup extract-metadata", "host list"}, leaf.CommandPath()) {
				continue
			}
			for _, flag := range []string{"meta", "output", "timeout"} {
				if leaf.Flags().Lookup(flag) == nil {
					t.Errorf("%s has no --%s of its own", leaf.CommandPath(), flag)
				}
			}
			if got := leaf.Flags().Lookup("meta").DefValue; got != "m:1,m:2" {
				t.Errorf("%s: --meta is %q", leaf.CommandPath(), got)
			}
		}
	}
}
