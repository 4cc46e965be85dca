package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// pageFlags adds the flags that select one page of a list.
func pageFlags(c *cobra.Command, limit *uint32, after *string) {
	c.Flags().Uint32Var(limit, "limit", 0, "list at most this `NUMBER` of entries, and print the command for the next page on stderr (default: all)")
	c.Flags().StringVar(after, "after", "", "begin at the `POSITION` that was printed with the previous page")
}

// pageReply is the reply of a list that can be paged.
type pageReply interface {
	GetNext() string
	GetAfter() string
}

// notePage prints the command for the next page, if there is one. It returns an error if the metaserver has ignored after.
func (inv *invocation) notePage(after string, r pageReply) error {
	if r.GetAfter() != after {
		return status.Error(codes.Unimplemented, "")
	}
	if r.GetNext() == "" {
		return nil
	}
	words := slices.Concat([]string{inv.command.CommandPath()}, collect(inv.args, action.Quote),
		inv.givenFlags(func(name string) bool { return name != "after" && !slices.Contains(connectionFlags, name) }))
	inv.Err.Note("Next page: %s", inv.commandLine(strings.Join(words, " ")+" --after "+r.GetNext()))
	return nil
}
