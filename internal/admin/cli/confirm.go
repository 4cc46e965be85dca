package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/level"
	"google.golang.org/grpc/codes"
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

// cannotBeUndone is the effect of a command whose plan has said the rest.
const cannotBeUndone = "this cannot be undone."

// hostsShown limits the number of hosts named in a message.
const hostsShown = 10

// hostsQuestionHelp ends the help of a command that can cut off hosts.
const hostsQuestionHelp = `If a host that has not logged out is affected, the command names it, and asks for
confirmation. Without a terminal it refuses, unless you specify --yes.`

// change makes a request that the metaserver rejects if it does harm and is not confirmed.
type change func(ctx context.Context, confirmed bool) error

// withConsent makes a change. If the metaserver wants a confirmation, the user is asked: h has the answer, and
// any effects besides those that the metaserver names.
func (inv *invocation) withConsent(ctx context.Context, h harm, f change) error {
	err := f(ctx, inv.yes())
	effect := unconfirmedEffect(err)
	if effect == "" || !inv.interactive() {
		return err
	}
	h.Effects = append([]string{effect}, h.Effects...)
	return inv.afterConsent(ctx, h, func(ctx context.Context) error { return f(ctx, true) })
}

// unconfirmedEffect returns the harm for which the metaserver wants a confirmation, or "".
func unconfirmedEffect(err error) string {
	advice := adminapi.Advice(err, action.Confirmed)
	if advice == "" {
		return ""
	}
	return strings.TrimSpace(strings.Replace(status.Convert(err).Message(), advice, "", 1))
}

// askOrWarn is withConsent for a change that can be undone. If nobody can be asked, it warns and continues.
func (inv *invocation) askOrWarn(ctx context.Context, h harm, f change) error {
	err := inv.withConsent(ctx, h, f)
	effect := unconfirmedEffect(err)
	if effect == "" {
		return err
	}
	inv.Err.Note("Warning: %s", effect)
	return f(ctx, true)
}

// takeFromHosts is withConsent for a change that can cut off hosts. During an upgrade, it asks in place of a metaserver that
// does not look for them yet.
func (inv *invocation) takeFromHosts(ctx context.Context, h harm, f change) error {
	if inv.yes() {
		return f(ctx, true)
	}
	r, err := inv.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
	if isOutage(err) {
		return err
	}
	if err != nil || level.Level(r.GetNewest()) >= level.Safeguards { // a limited user may not ask
		return inv.withConsent(ctx, h, f)
	}
	h.Effects = []string{"the active metaserver runs the previous release, and does not check whether hosts are affected."}
	h.Safer = []string{"To check that: " + inv.commandLine("ashlar session list")}
	return inv.afterConsent(ctx, h, func(ctx context.Context) error { return f(ctx, true) })
}

// afterConsent runs f if the user agrees to a harm. The user's time does not count towards --timeout.
func (inv *invocation) afterConsent(ctx context.Context, h harm, f func(context.Context) error) error {
	if len(h.Effects) == 0 || inv.yes() {
		return f(ctx)
	}
	if err := inv.confirm(h); err != nil {
		return err
	}
	ctx, cancel := inv.restartTimeout(ctx)
	defer cancel()
	return f(ctx)
}

// confirm returns an error unless the user agrees to a harm: with --yes, or by typing the answer to its description. If
// nobody can be asked, the answer is no.
func (inv *invocation) confirm(h harm) error {
	if inv.yes() {
		return nil
	}
	for _, effect := range h.Effects {
		inv.Err.Note("Warning: %s", effect)
	}
	for _, advice := range h.Safer {
		inv.Err.Note("%s", advice)
	}
	if !inv.interactive() {
		return withCode(codes.FailedPrecondition, errors.New("nothing was changed: to confirm, add --yes"))
	}
	_, _ = fmt.Fprintf(inv.Err, "\nNothing has been changed yet. To continue, type %q: ", h.Answer)
	return expectLine(inv.command.Context(), inv.command.InOrStdin(), h.Answer)
}

// addYesFlag adds --yes to the help of a command that can ask for confirmation.
func addYesFlag(c *cobra.Command) {
	c.Flags().Bool("yes", false, "confirm in advance; without a terminal, the command otherwise refuses to do harm")
}

// AcceptYes makes all other commands accept --yes too, so that a script need not know which of them ask.
func AcceptYes(root *cobra.Command) {
	root.PersistentFlags().Bool("yes", false, "")
	root.PersistentFlags().Lookup("yes").Hidden = true
}

// yes reports whether the command has --yes.
func (inv *invocation) yes() bool { return inv.command.Flag("yes").Value.String() == "true" }
