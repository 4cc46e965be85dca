package auth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// namesListed bounds the names in a message.
const namesListed = 5

// nested reports whether one of two limited users reaches the volumes of the other, and also others.
func nested(a, b *User) bool {
	return a.Prefix != "" && b.Prefix != "" && a.Prefix != b.Prefix && (strings.HasPrefix(a.Prefix, b.Prefix) || strings.HasPrefix(b.Prefix, a.Prefix))
}

// checkPrefix returns an error if u, which replaces old, would gain access to volumes that may be somebody else's. old may be nil.
//
// An expired user counts, because a new token brings it back. A removed one leaves only its volumes, so any volume counts. A
// change that gives no new right passes, so that stored users with nested prefixes can renew their tokens.
func (us *Users) checkPrefix(q UserSpec, old, u *User) error {
	samePrefix := old != nil && old.Prefix == u.Prefix
	if samePrefix && (old.Rank == u.Rank || q.Rank == trust.Viewer) {
		return nil
	}
	others := slices.DeleteFunc(us.List(), func(o *User) bool { return o.Name == u.Name })
	for _, o := range others {
		if nested(u, o) {
			return apierr.New(apierr.Precondition, "the prefix %q overlaps with %q of user %s, so both could use the volumes whose names begin with %q: "+
				"choose a prefix that does not begin with another, nor another with it", u.Prefix, o.Prefix, o.Name, max(u.Prefix, o.Prefix))
		}
	}
	if samePrefix || q.Existing {
		return nil
	}
	allow := action.ExistingPrefix.Say("add --existing")
	for _, o := range others {
		if o.Prefix == u.Prefix {
			return apierr.New(apierr.Precondition, "user %s has the prefix %q too: choose another one, or %s to let both use the same volumes",
				o.Name, u.Prefix, allow)
		}
	}
	gained := slices.DeleteFunc(slices.Clone(q.Volumes), func(name string) bool { return old != nil && strings.HasPrefix(name, old.Prefix) })
	if len(gained) > 0 {
		return apierr.New(apierr.Precondition, "the prefix %q already has volumes, which may be in the trash (%s): choose another one, or %s to give them to %s",
			u.Prefix, format.Few(gained, namesListed), allow, u.Name)
	}
	return nil
}

// overlapNotes lists the pairs of users that checkPrefix would refuse. Only old records have them.
func (us *Users) overlapNotes() []action.Text {
	limited := slices.DeleteFunc(us.List(), func(u *User) bool { return u.Prefix == "" })
	var pairs []string
	for i, a := range limited {
		for _, b := range limited[i+1:] {
			if nested(a, b) {
				pairs = append(pairs, fmt.Sprintf("%s (%s) and %s (%s)", a.Name, a.Prefix, b.Name, b.Prefix))
			}
		}
	}
	if len(pairs) == 0 {
		return nil
	}
	return []action.Text{action.Format("The prefixes of these users overlap, so one can use the volumes of the other: %s. "+
		"Give one of each pair another prefix, and rename its volumes if needed: see %s.", format.Few(pairs, namesListed), action.Manual("docs/security.md"))}
}
