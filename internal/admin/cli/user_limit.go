package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// createUser creates a user, and describes the limits of the new token. A replaced user keeps its limits.
func (inv *invocation) createUser(ctx context.Context, q *metav1.CreateUserRequest) (*metav1.InviteReply, error) {
	r, err := inv.Trust.CreateUser(ctx, q)
	mayBeLimited := q.GetPrefix() != "" || q.GetReplace() && q.GetRole() != "admin"
	if err != nil || !mayBeLimited {
		return r, err
	}
	list, _ := inv.Trust.ListUsers(ctx, &metav1.ListUsersRequest{}) // the token is shown without the description
	for _, u := range list.GetUsers() {
		if u.GetName() == q.GetName() && u.GetPrefix() != "" {
			inv.describeLimits(ctx, u)
		}
	}
	return r, nil
}

// describeLimits notes what a user is limited to, and what weakens that.
func (inv *invocation) describeLimits(ctx context.Context, u *metav1.User) {
	inv.Err.Note("%s is limited to volumes whose names begin with %q. %s", u.GetName(), u.GetPrefix(), quotaSentence(u))
	if r, err := inv.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{}); err == nil && r.GetTrust().GetAccess() != metav1.Access_ACCESS_CLOSED {
		inv.Err.Note("The cluster is not closed, so a caller without a token can use all volumes. To close it: ashlar cluster set access closed")
	}
}

// quotaSentence describes the quota of a user with a prefix.
func quotaSentence(u *metav1.User) string {
	if u.GetQuota() == 0 {
		return fmt.Sprintf("%s are provisioned, and there is no quota.", format.Size(u.GetProvisioned()))
	}
	return fmt.Sprintf("%s of the quota of %s are provisioned.", format.Size(u.GetProvisioned()), format.Size(u.GetQuota()))
}

// noteQuotaExceeded says so if a user's volumes are larger than the quota.
func (inv *invocation) noteQuotaExceeded(u *metav1.User) {
	if u.GetQuota() != 0 && u.GetProvisioned() > u.GetQuota() {
		inv.Err.Note("The user's volumes exceed the quota. They keep working, but the user cannot create or grow any.")
	}
}

// parseQuota parses a size, or "none" for 0.
func parseQuota(text string) (uint64, error) {
	if text == "none" {
		return 0, nil
	}
	n, err := format.ParseSize(text)
	if err == nil && n < smallVolumeSize { // 0 would mean no limit
		err = errors.New("a quota must be at least 1MiB: specify a size with a unit, such as 500G")
	}
	return uint64(n), err
}

func userQuota() *cobra.Command {
	c := newCommand("quota USER SIZE", "Change the quota of a user with a prefix", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			quota, err := parseQuota(args[1])
			if err != nil {
				return err
			}
			u, err := inv.Trust.SetQuota(ctx, &metav1.SetQuotaRequest{Name: args[0], Quota: quota})
			if err != nil {
				return err
			}
			inv.noteQuotaExceeded(u)
			return inv.Print(newUserOut(u), func(w io.Writer) { writeRow(w, "User "+u.GetName()+": "+quotaSentence(u)) })
		})
	c.Long = c.Short + `.

The quota limits the total size of the volumes with the user's prefix. The SIZE
"none" removes it. The user's token stays valid.`
	c.Example = "  ashlar user quota k8s-prod 20T\n  ashlar user quota k8s-prod none"
	return c
}
