package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// pageFlags adds the flags that select one page of a list.
func pageFlags(c *cobra.Command, limit *uint32, after *string) {
	c.Flags().Uint32Var(limit, "limit", 0, "list at most this `NUMBER` of entries, and print the command for the next page on stderr (default: all)")
	c.Flags().StringVar(after, "after", "", "begin at the `POSITION` that was printed with the previous page")
}

// notePage prints the command for the page that begins at next, if there is one.
func (inv *invocation) notePage(next string) {
	if next == "" {
		return
	}
	words := slices.Concat([]string{inv.command.CommandPath()}, collect(inv.args, action.Quote),
		inv.givenFlags(func(name string) bool { return name != "after" && !slices.Contains(connectionFlags, name) }))
	inv.Err.Note("Next page: %s", inv.commandLine(strings.Join(words, " ")+" --after "+next))
}
