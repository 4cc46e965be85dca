// Package access has the commands for the callers of a cluster: machines, users and contexts. It also has the verbs
// of "ashlar cluster" that close a cluster, replace its authority and read its audit log.
package access

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Commands returns the commands machine, user and context.
func Commands() []*cobra.Command {
	return []*cobra.Command{
		verb.NewGroup("machine", "Give machines their certificates, list and remove them", machineToken(), machineJoin(), machineList(), machineRemove()),
		verb.NewGroup("user", "Give administrators their tokens, list and remove them", userCreate(), userList(), userPassword(), userRemove()),
		verb.NewGroup("context", "Keep your tokens for clusters, and choose a cluster", contextAdd(), contextList(), contextUse(), contextRemove()),
	}
}

// ClusterVerbs returns verbs of the command cluster.
func ClusterVerbs() []*cobra.Command {
	return []*cobra.Command{clusterInit(), clusterSettings(), clusterSet(), clusterRotateCA(), clusterAudit()}
}

// utcTime formats milliseconds since 1970.
func utcTime(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	return time.UnixMilli(unixMs).UTC().Format(time.DateTime) + " UTC"
}

// tokenMax bounds a token on standard input, in bytes.
const tokenMax = 64 << 10

// readToken reads the token in an argument, or for "-" on standard input.
func readToken(ctx context.Context, arg string, stdin io.Reader) (*trust.Invitation, error) {
	if arg == "-" {
		defer awaited.On(ctx, awaited.Named("the token on standard input"))()
		text, err := io.ReadAll(io.LimitReader(stdin, tokenMax))
		if err != nil {
			return nil, err
		}
		if arg, err = format.DecodeText(text); err != nil {
			return nil, fmt.Errorf("standard input %w", err)
		}
	}
	return trust.ParseInvitation(arg)
}

// tokenOut is a new token in JSON.
type tokenOut struct {
	Token string `json:"token"`
	// ExpiresUnixMs is 0 for a token without an end.
	ExpiresUnixMs int64 `json:"expires_unix_ms"`
}

// printToken prints a token alone on stdout, so that a pipe can take it. The advice goes to stderr.
func printToken(s *verb.Session, r *metav1.InviteReply, advice string) error {
	defer s.Err.Note("%s The token is shown only now, and ends: %s.", advice, utcTime(r.GetExpiresUnixMs()))
	return s.Print(tokenOut{r.GetInvitation(), r.GetExpiresUnixMs()}, func(w io.Writer) { verb.WriteRow(w, r.GetInvitation()) })
}

// removedNameOut is the answer to a removal in JSON.
type removedNameOut struct {
	Removed string `json:"removed"`
}

func printRemovedName(s *verb.Session, kind, name string) error {
	return s.Print(removedNameOut{name}, func(w io.Writer) { verb.WriteRow(w, fmt.Sprintf("%s %s is removed.", kind, name)) })
}

// trustPollEvery is the time between two questions of a command that waits.
const trustPollEvery = 200 * time.Millisecond

// pollUntil calls done until it returns true or an error. done has to fail once ctx has ended.
func pollUntil(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(trustPollEvery):
		}
	}
}
