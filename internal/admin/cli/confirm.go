package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
)

// harm is what a command is about to do to a working machine, to hosts that are logged in, or for good to a volume.
type harm struct {
	// Effects are sentences that say what happens, and to whom. The command is harmless if there are none.
	Effects []string
	// Safer are sentences that name the safer ways.
	Safer []string
	// Answer is what the user types to continue.
	Answer string
}

// runFunc runs a command.
type runFunc = func(context.Context, *invocation, []string) error

// harmFunc looks up the harm of a command, and changes nothing. An error ends the command, so it must be one that
// the command would return too.
type harmFunc func(context.Context, *invocation, []string) (harm, error)

// newHarmfulCommand is newCommand for a command that can do such harm.
//
// Invariant: f runs only after the harm has been described. A user at a terminal has also agreed to it, or specified
// --yes. A script is never asked: its stdout and exit status are those of f.
func newHarmfulCommand(use, short string, args cobra.PositionalArgs, find harmFunc, f runFunc) *cobra.Command {
	c := newCommand(use, short, args, func(ctx context.Context, inv *invocation, args []string) error {
		h, err := find(ctx, inv, args)
		if err != nil {
			return err
		}
		return inv.afterConsent(ctx, h, func(ctx context.Context) error { return f(ctx, inv, args) })
	})
	addYesFlag(c)
	return c
}

// afterConsent describes a harm and runs f. On a terminal, the user must first agree or have specified --yes.
func (inv *invocation) afterConsent(ctx context.Context, h harm, f func(context.Context) error) error {
	if len(h.Effects) == 0 {
		return f(ctx)
	}
	for _, effect := range h.Effects {
		inv.Err.Note("Warning: %s", effect)
	}
	if inv.yes() || !inv.interactive() {
		return f(ctx)
	}
	for _, advice := range h.Safer {
		inv.Err.Note("%s", advice)
	}
	if err := inv.askToType("Nothing has been changed yet.", h.Answer); err != nil {
		return err
	}
	ctx, cancel := inv.restartTimeout(ctx)
	defer cancel()
	return f(ctx)
}

// addYesFlag adds --yes to a command.
func addYesFlag(c *cobra.Command) { c.Flags().Bool("yes", false, "do not ask for confirmation") }

// yes reports whether the command has --yes.
func (inv *invocation) yes() bool { return inv.command.Flag("yes").Value.String() == "true" }

// confirmOrYes is for a command that has always needed --yes in a script. Unless it has that flag, it prints a warning
// and has the user type want. Without a terminal, it returns an error that asks for --yes.
func (inv *invocation) confirmOrYes(warning, want string) error {
	switch {
	case inv.yes():
		return nil
	case onTerminal(inv.command.InOrStdin()):
		return inv.askToType(warning, want)
	}
	inv.Err.Note("%s", warning)
	return errors.New("nothing was changed: to confirm, add --yes")
}

// askToType prints a warning, and returns an error unless the user types want.
func (inv *invocation) askToType(warning, want string) error {
	_, _ = fmt.Fprintf(inv.Err, "\n%s To continue, type %q: ", warning, want)
	return expectLine(inv.command.Context(), inv.command.InOrStdin(), want)
}
