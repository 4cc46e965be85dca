package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// userOut is a user in JSON.
type userOut struct {
	Name          string `json:"name"`
	Role          string `json:"role"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
	// ExpiresUnixMs is 0 for a token that never expires.
	ExpiresUnixMs int64 `json:"expires_unix_ms"`
	HasPassword   bool  `json:"has_password"`
	// PasswordExposed is set if old backups may contain the password's hash unencrypted.
	PasswordExposed bool `json:"password_exposed"`
	// Prefix is empty for a user who is not limited. QuotaBytes is 0 for no quota. ProvisionedBytes is the size of the
	// volumes with the prefix.
	Prefix           string `json:"prefix"`
	QuotaBytes       uint64 `json:"quota_bytes"`
	ProvisionedBytes uint64 `json:"provisioned_bytes"`
	// OverlapEndsUnixMs is when the last replaced token expires, or 0 if there is none.
	OverlapEndsUnixMs int64 `json:"overlap_ends_unix_ms"`
}

var newUserOut = converter[*metav1.User, userOut]()

// limitCells returns the columns PREFIX, PROVISIONED and QUOTA.
func (u userOut) limitCells() []any {
	switch {
	case u.Prefix == "":
		return []any{"-", "-", "-"}
	case u.QuotaBytes == 0:
		return []any{u.Prefix, format.Size(u.ProvisionedBytes), "none"}
	}
	return []any{u.Prefix, format.Size(u.ProvisionedBytes), format.Size(u.QuotaBytes)}
}

func userCommand() *cobra.Command {
	return newGroup("user", "Manage users and their tokens",
		userCreate(), userList(), userPassword(), userSet(), userRotate(), userQuota(), userRemove())
}

func userCreate() *cobra.Command {
	q := &metav1.CreateUserRequest{}
	expires := ""
	quota := ""
	c := newCommand("create USER", "Create a user and print their token", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		q.Name = args[0]
		var err error
		if q.ValidSeconds, err = parseExpires(expires); err != nil {
			return err
		}
		if quota != "" {
			if q.Quota, err = parseQuota(quota); err != nil {
				return fmt.Errorf("--quota: %w", err)
			}
			if q.GetQuota() == 0 && q.GetReplace() {
				return fmt.Errorf("--replace keeps the user's quota: remove it with ashlar user quota %s none", q.GetName())
			}
		}
		r, err := inv.createUser(ctx, q)
		if err != nil {
			return err
		}
		return printToken(inv, r, "The user runs \"ashlar context add NAME -\", pastes the token, and presses Ctrl-D.")
	})
	c.Long = c.Short + `.

With --prefix, the user can see and use only the volumes whose names begin with
it, and cannot manage targets, backups or the cluster. A prefix cannot begin with
another user's, or the reverse. One that already has volumes, or equals another
user's, needs --existing. Volumes in the trash and snapshots do not count against
--quota.

With --replace, the user keeps a prefix and a quota that you do not specify. To
lift the prefix, remove the user first. --replace revokes the token and the
password at once; "ashlar user set" and "ashlar user rotate" do not.`
	c.Example = "  ashlar user create anna --role operator --expires 30d\n" +
		"  ashlar user create k8s-prod --role operator --prefix prod- --quota 10T --expires never"
	c.Flags().StringVar(&q.Role, "role", "", "user's `ROLE`: viewer (lists and status), operator (also volumes, targets, drains) or admin (everything)")
	c.Flags().StringVar(&expires, "expires", "90d", "the token expires after `DURATION`, or never")
	c.Flags().BoolVar(&q.Replace, "replace", false, "issue a new token for an existing user and revoke the old one")
	c.Flags().StringVar(&q.Prefix, "prefix", "", "limit the user to volumes whose names begin with `PREFIX`")
	c.Flags().BoolVar(&q.Existing, "existing", false, "allow a prefix that already has volumes, or that equals another user's")
	c.Flags().StringVar(&quota, "quota", "", "limit the total `SIZE` of the volumes with that prefix, such as 500G")
	requireFlag(c, "role")
	return c
}

func userList() *cobra.Command {
	return newCommand("list", "List users and their roles", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Trust.ListUsers(ctx, &metav1.ListUsersRequest{})
		if err != nil {
			return err
		}
		out := []userOut{}
		var exposed []string
		for _, u := range r.GetUsers() {
			out = append(out, newUserOut(u))
			if u.GetPasswordExposed() {
				exposed = append(exposed, u.GetName())
			}
		}
		if len(exposed) > 0 {
			defer inv.Err.Note("These users should change their passwords, because old backups may contain the unencrypted hashes: %s.", format.List(exposed))
		}
		for _, u := range out {
			if u.OverlapEndsUnixMs != 0 {
				inv.Err.Note("A former token of %s is valid until %s.", u.Name, utcTime(u.OverlapEndsUnixMs))
			}
		}
		return inv.Print(out, func(w io.Writer) {
			heads := []any{"NAME", "ROLE", "CREATED", "TOKEN ENDS"}
			if slices.ContainsFunc(out, func(u userOut) bool { return u.Prefix != "" }) {
				heads = append(heads, "PREFIX", "PROVISIONED", "QUOTA")
			}
			writeRow(w, heads...)
			for _, u := range out {
				cells := append([]any{u.Name, u.Role, utcTime(u.CreatedUnixMs), utcTime(u.ExpiresUnixMs)}, u.limitCells()...)
				writeRow(w, cells[:len(heads)]...)
			}
		})
	})
}

// passwordOut is the result of a password change in JSON.
type passwordOut struct {
	Name string `json:"name"`
}

func userPassword() *cobra.Command {
	var file string
	c := newCommand("password USER", "Set a user's console password", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			secret, err := inv.readPassword(ctx, file)
			if err != nil {
				return err
			}
			ctx, cancel := inv.restartTimeout(ctx)
			defer cancel()
			if _, err := inv.Trust.SetPassword(ctx, &metav1.SetPasswordRequest{Name: args[0], Secret: secret}); err != nil {
				return err
			}
			return inv.Print(passwordOut{args[0]}, func(w io.Writer) { writeRow(w, "User "+args[0]+" has a new password") })
		})
	c.Long = c.Short + ".\n\nWithout --password-file, the command asks for the password on the terminal."
	c.Example = "  ashlar user password admin\n  ashlar user password anna --password-file password.txt"
	c.Flags().StringVar(&file, "password-file", "", "read the password (at least 12 characters) from `FILE`, or - for stdin")
	return c
}

// readPassword reads a new password from the file of --password-file, or else from the terminal.
func (inv *invocation) readPassword(ctx context.Context, file string) (string, error) {
	if inv.command.Flag("password-file").Changed {
		return readSecret(ctx, "--password-file", file)
	}
	if !onTerminal(inv.command.InOrStdin()) {
		return "", errors.New("there is no terminal to ask for the password: add --password-file FILE, or - for stdin")
	}
	password, err := inv.askSecret("New password (at least 12 characters)")
	if err != nil {
		return "", err
	}
	if password == "" {
		return "", errors.New("no password was typed, so nothing was changed")
	}
	again, err := inv.askSecret("Repeat it")
	if err == nil && again != password {
		return "", errors.New("the passwords differ, so nothing was changed")
	}
	return password, err
}

func userRemove() *cobra.Command {
	c := newCommand("remove USER", "Remove a user and revoke their token", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		if _, err := inv.Trust.RemoveUser(ctx, &metav1.RemoveUserRequest{Name: args[0]}); err != nil {
			return err
		}
		return printRemovedName(inv, "User", args[0])
	})
	c.Long = c.Short + `.

The token is revoked immediately.`
	c.Example = "  ashlar user remove anna"
	return c
}
