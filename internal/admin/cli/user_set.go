package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// parseExpires returns the seconds of --expires, or 0 for never.
func parseExpires(text string) (uint64, error) {
	if text == "never" {
		return 0, nil
	}
	life, err := parseDurationFlag("expires", text)
	if err != nil {
		return 0, fmt.Errorf("%w, or never", err)
	}
	return uint64(math.Ceil(life.Seconds())), nil
}

// optionalExpires is parseExpires, or nil if the command has no --expires.
func (inv *invocation) optionalExpires(text string) (*uint64, error) {
	if !inv.command.Flags().Changed("expires") {
		return nil, nil //nolint:nilnil // the field of the request is optional
	}
	seconds, err := parseExpires(text)
	return &seconds, err
}

// userSetOut is a changed user in JSON.
type userSetOut struct {
	userOut
	// Changed is false if the user already was as requested.
	Changed bool `json:"changed"`
}

func userSet() *cobra.Command {
	var role, expires, quota string
	q := &metav1.SetUserRequest{}
	c := newCommand("set USER", "Change a user's role, expiry or quota", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		q.Name = args[0]
		var err error
		if q.ValidSeconds, err = inv.optionalExpires(expires); err != nil {
			return err
		}
		if inv.command.Flags().Changed("role") {
			q.Role = &role
		}
		if inv.command.Flags().Changed("quota") {
			size, err := parseQuota(quota)
			if err != nil {
				return fmt.Errorf("--quota: %w", err)
			}
			q.Quota = &size
		}
		if q.Role == nil && q.ValidSeconds == nil && q.Quota == nil && !q.GetEndOverlap() {
			return errors.New("there is nothing to change: add --role, --expires, --quota or --end-overlap")
		}
		r, err := inv.Trust.SetUser(ctx, q)
		if err != nil {
			return err
		}
		u := r.GetUser()
		inv.noteQuotaExceeded(u)
		return inv.Print(userSetOut{newUserOut(u), r.GetChanged()}, func(w io.Writer) {
			state := "changed"
			if !r.GetChanged() {
				state = "unchanged"
			}
			writeRow(w, fmt.Sprintf("User %s is %s. Role: %s. Expires: %s.", u.GetName(), state, u.GetRole(), utcTime(u.GetExpiresUnixMs())))
			if u.GetPrefix() != "" {
				writeRow(w, quotaSentence(u))
			}
		})
	})
	c.Long = c.Short + `.

The user keeps the token and the password. --expires makes them valid again if
they have expired.`
	c.Example = "  ashlar user set anna --expires 90d\n  ashlar user set anna --role viewer\n  ashlar user set k8s-prod --quota 20T"
	c.Flags().StringVar(&role, "role", "", "user's `ROLE`: viewer, operator or admin")
	c.Flags().StringVar(&expires, "expires", "", "the token expires after `DURATION` from now, or never")
	c.Flags().StringVar(&quota, "quota", "", "limit the total `SIZE` of the volumes with the user's prefix, or none")
	c.Flags().BoolVar(&q.EndOverlap, "end-overlap", false, `revoke the tokens that "ashlar user rotate" has replaced`)
	return c
}

func userRotate() *cobra.Command {
	var overlap, expires string
	c := newCommand("rotate USER", "Replace a user's token, with an overlap", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		q := &metav1.RotateTokenRequest{Name: args[0]}
		var err error
		if q.ValidSeconds, err = inv.optionalExpires(expires); err != nil {
			return err
		}
		if overlap != "none" {
			d, err := parseDurationFlag("overlap", overlap)
			if err != nil {
				return fmt.Errorf("%w, or none", err)
			}
			q.OverlapSeconds = uint64(d.Seconds())
		}
		r, err := inv.Trust.RotateToken(ctx, q)
		if err != nil {
			return err
		}
		advice := "No former token is valid."
		if end := r.GetUser().GetOverlapEndsUnixMs(); end != 0 {
			advice = "A former token is valid until " + utcTime(end) + "."
		}
		return printToken(inv, &metav1.InviteReply{Invitation: r.GetInvitation(), ExpiresUnixMs: r.GetUser().GetExpiresUnixMs()},
			advice+" Give the new one to everything that uses it.")
	})
	c.Long = c.Short + `.

The command prints a new token. The old one works until the overlap ends, or
until it expires if that is earlier. The user keeps the role and the password.

If a token has leaked, use "ashlar user create --replace" instead.`
	c.Example = "  ashlar user rotate backup-job\n  ashlar user rotate k8s-prod --overlap 7d --expires never"
	c.Flags().StringVar(&overlap, "overlap", "1d", "the old token stays valid for `DURATION`, or none")
	c.Flags().StringVar(&expires, "expires", "", "the new token expires after `DURATION`, or never (default: the old one's lifetime)")
	return c
}
