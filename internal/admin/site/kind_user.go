package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
	"unicode/utf8"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// never is the value of expires for a token without an end.
const never = "never"

// tokenLife is the default of expires, as in "ashlar user create".
const tokenLife = "90d"

// pendingSuffix marks a token file whose user may exist although the token is not stored yet.
const pendingSuffix = ".pending"

var users = &kind{
	section: "users", noun: "user", doc: "The users, by name.", command: "ashlar user", ifFixed: "first remove the user with ashlar user remove",
	name: matching(`^[A-Za-z0-9._@][A-Za-z0-9._@-]*$`, "letters, digits, '.', '_', '@' and '-', but no '-' at first"),
	fields: []field{
		{key: "role", form: oneOf("viewer", "operator", "admin"), required: true, doc: "The role."},
		{
			key: "expires", form: or(never, durationForm(time.Second, 3650*24*time.Hour)), initial: tokenLife,
			same: func(want, have string) bool { return want != never && have != never },
			doc:  "The life of the token, or never. A token that already has an end keeps it.",
		},
		{key: "prefix", form: nameForm, fixed: true, doc: "Limits the user to the volumes whose names begin with it."},
		{key: "existing", form: boolForm, option: true, doc: "Allows a prefix that already has volumes, or that equals another user's."},
		{key: "quota", form: or(none, sizeForm(1<<20, 1<<62)), initial: none, doc: "The limit on the total size of the volumes with the prefix."},
		{key: "token-file", form: textForm, option: true, required: true, doc: "The file to which the token of a new user is written."},
		{
			key: "password", form: secretForm, neededBy: []string{"password"}, same: func(_, have string) bool { return have != "" },
			checkSecret: checkPassword, doc: "The console password for a user who has none yet.",
		},
	},
	list:  listUsers,
	check: checkUser,
	create: func(ctx context.Context, c *call) error {
		if err := issueToken(ctx, c); err != nil {
			return err
		}
		return setPassword(ctx, c)
	},
	update: func(ctx context.Context, c *call) error {
		if c.changed["token"] {
			if err := issueToken(ctx, c); err != nil {
				return err
			}
		}
		q := &metav1.SetUserRequest{
			Name: c.name, Role: ifChanged(c, "role", c.values["role"]), Quota: ifChanged(c, "quota", c.values.number("quota")),
			ValidSeconds: ifChanged(c, "expires", uint64(c.values.duration("expires")/time.Second)),
		}
		if q.Role != nil || q.Quota != nil || q.ValidSeconds != nil {
			if _, err := c.Trust.SetUser(ctx, q); err != nil {
				return err
			}
		}
		return setPassword(ctx, c)
	},
	remove: func(ctx context.Context, c *call) error {
		return errOf(c.Trust.RemoveUser(ctx, &metav1.RemoveUserRequest{Name: c.name}))
	},
}

func listUsers(ctx context.Context, c *Cluster, s *section) error {
	r, err := c.Trust.ListUsers(ctx, &metav1.ListUsersRequest{})
	prefixes := map[string]bool{}
	for _, u := range r.GetUsers() {
		v := values{"role": u.GetRole(), "expires": tokenLife, "quota": limitText(u.GetQuota()), "token-file": secretPath(u.GetName(), "token")}
		if u.GetExpiresUnixMs() == 0 {
			v["expires"] = never
		}
		if prefix := u.GetPrefix(); prefix != "" {
			v["prefix"] = prefix
			if prefixes[prefix] {
				v["existing"] = "true"
			}
			prefixes[prefix] = true
		}
		if u.GetHasPassword() {
			v["password"] = fromFile + secretPath(u.GetName(), "password")
		}
		s.add(u.GetName(), v)
	}
	if err != nil {
		return err
	}
	caller, err := c.Trust.ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if o := s.find(caller.GetName()); o != nil {
		o.kept = "it is the user who runs this command"
	}
	if adminapi.OutcomeUnknown(err) { // any other error means that the caller is no user
		return err
	}
	return nil
}

func checkUser(p *planner, want, have *object) {
	v := want.values
	if v.number("quota") != 0 {
		p.together(want, "quota", "prefix")
	}
	if v.has("prefix") && v["role"] == "admin" {
		p.at(want, "prefix", "an admin cannot have a prefix: choose the role operator or viewer")
	}
	path := p.file.path(v["token-file"])
	p.take(want, "token-file", "the file "+path)
	switch pending := exists(path + pendingSuffix); {
	case have == nil && exists(path) && !pending:
		p.at(want, "token-file", "the user is new, but %s exists: delete that file, or choose another one", path)
	case have != nil && pending:
		want.unfinished = &Difference{Key: "token", From: "not stored", To: "replaced"}
	}
}

func checkPassword(_ values, password string) error {
	if utf8.RuneCountInString(password) < 12 {
		return errors.New("a password must have at least 12 characters")
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// issueToken creates a user, or replaces a token that an interrupted run may not have stored. The mark exists from before
// the call until the token is in its file.
func issueToken(ctx context.Context, c *call) error {
	v := c.values
	path := c.file.path(v["token-file"])
	if err := atomicfile.MakeDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := atomicfile.Write(path+pendingSuffix, nil, 0o600); err != nil {
		return err
	}
	r, err := c.Trust.CreateUser(ctx, &metav1.CreateUserRequest{
		Name: c.name, Role: v["role"], Prefix: v["prefix"], Quota: v.number("quota"), Existing: v.isTrue("existing"), Replace: c.have != nil,
		ValidSeconds: uint64(values{"expires": cmp.Or(v["expires"], tokenLife)}.duration("expires") / time.Second),
	})
	if err != nil && c.have == nil && !adminapi.OutcomeUnknown(err) {
		_ = atomicfile.Remove(path + pendingSuffix) // the refusal matters more
	}
	if err != nil {
		return err
	}
	if err := atomicfile.Write(path, []byte(r.GetInvitation()+"\n"), 0o600); err != nil {
		return fmt.Errorf("store the token: %w", err)
	}
	c.Note("The token of user %s is in %s.", c.name, path)
	return atomicfile.Remove(path + pendingSuffix)
}

func setPassword(ctx context.Context, c *call) error {
	if !c.changed["password"] {
		return nil
	}
	return errOf(c.Trust.SetPassword(ctx, &metav1.SetPasswordRequest{Name: c.name, Secret: c.secrets["password"]}))
}
