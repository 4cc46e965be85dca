package catalog

import (
	"cmp"
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// chapNameMax bounds the name of a CHAP user, in bytes.
const chapNameMax = 255

// anyInitiator is the name of an access entry for every initiator.
const anyInitiator = "*"

// SealedGrant is an entry of a target's access list, with its secrets sealed.
type SealedGrant struct {
	Name         string `json:"name"`
	ChapUser     string `json:"chap_user,omitempty"`
	MutualUser   string `json:"mutual_user,omitempty"`
	ChapSecret   []byte `json:"chap_secret,omitempty"`
	MutualSecret []byte `json:"mutual_secret,omitempty"`
	// ChapOldSecret is valid too, until the initiator uses ChapSecret.
	ChapOldSecret []byte `json:"chap_old_secret,omitempty"`
}

// Grant is an access entry with its secrets in the clear.
type Grant struct {
	Name                     string
	ChapUser, ChapSecret     string
	MutualUser, MutualSecret string
	// ChapOldSecret is a second valid secret of ChapUser during a change of secrets; empty: none.
	ChapOldSecret string
	// LongSecrets allows secrets that are too long for some initiators.
	LongSecrets bool
	// Alone refuses the entry if the target has one for another initiator.
	Alone bool
}

// check checks g and folds its name.
func (g *Grant) check() error {
	if g.Name != anyInitiator && strings.Contains(g.Name, "*") {
		return apierr.New(apierr.Invalid, "%q is a pattern, and an entry is for one initiator: allow each by its name, or * for all", g.Name)
	}
	if g.Name != anyInitiator {
		low, err := names.Initiator(g.Name)
		if err != nil {
			return err
		}
		g.Name = low
	}
	switch {
	case len(g.ChapUser) > chapNameMax || len(g.MutualUser) > chapNameMax:
		return apierr.New(apierr.Invalid, "a CHAP user's name has at most %d bytes", chapNameMax)
	case (g.ChapUser == "") != (g.ChapSecret == ""):
		return apierr.New(apierr.Invalid, "CHAP needs both a user and a secret")
	case (g.MutualUser == "") != (g.MutualSecret == ""):
		return apierr.New(apierr.Invalid, "mutual CHAP needs both a user and a secret")
	case g.MutualUser != "" && g.ChapUser == "":
		return apierr.New(apierr.Invalid, "mutual CHAP comes on top of CHAP: give a user and a secret for the initiator too")
	case g.ChapOldSecret != "" && g.ChapSecret == "":
		return apierr.New(apierr.Invalid, "an old CHAP secret is valid beside a new one: give a user and a secret too")
	case g.ChapOldSecret != "" && g.ChapOldSecret == g.ChapSecret:
		return apierr.New(apierr.Invalid, "the CHAP secret and the old one are the same: leave the old one out")
	case g.MutualSecret != "" && (g.ChapSecret == g.MutualSecret || g.ChapOldSecret == g.MutualSecret):
		return apierr.New(apierr.Invalid, "the CHAP secret and the mutual secret are the same: RFC 7143 section 12.1.3 asks for different ones")
	}
	for _, s := range []string{g.ChapSecret, g.ChapOldSecret, g.MutualSecret} {
		if err := seal.Check(s, g.LongSecrets); err != nil {
			return err
		}
	}
	return cmp.Or(names.Printable("the CHAP user", g.ChapUser), names.Printable("the mutual CHAP user", g.MutualUser))
}

// grantSealer seals and opens the CHAP secrets of access entries.
type grantSealer struct {
	Sealer *seal.Sealer // nil: there is no key
}

// seal returns an access entry of the target iqn, with its secrets sealed.
func (s grantSealer) seal(iqn string, g *Grant) SealedGrant {
	sealed := func(secret string, which seal.Which) []byte {
		if secret == "" {
			return nil
		}
		return s.Sealer.Seal(secret, seal.Place(iqn, g.Name, which))
	}
	return SealedGrant{
		Name: g.Name, ChapUser: g.ChapUser, MutualUser: g.MutualUser, ChapSecret: sealed(g.ChapSecret, seal.Chap),
		MutualSecret: sealed(g.MutualSecret, seal.Mutual), ChapOldSecret: sealed(g.ChapOldSecret, seal.ChapOld),
	}
}

// Is tells whether a sealed secret of an entry, which may be nil, equals secret. There must be a sealer.
func (s grantSealer) Is(secret, iqn string, o *SealedGrant, sealed []byte, which seal.Which) bool {
	if sealed == nil {
		return false
	}
	open, err := s.Sealer.Open(sealed, seal.Place(iqn, o.Name, which))
	return err == nil && open == secret
}

// open returns an access entry with its secrets in the clear.
func (s grantSealer) open(iqn string, g SealedGrant) (Grant, error) {
	out := Grant{Name: g.Name, ChapUser: g.ChapUser, MutualUser: g.MutualUser}
	for _, x := range []struct {
		sealed []byte
		which  seal.Which
		to     *string
	}{
		{g.ChapSecret, seal.Chap, &out.ChapSecret},
		{g.ChapOldSecret, seal.ChapOld, &out.ChapOldSecret},
		{g.MutualSecret, seal.Mutual, &out.MutualSecret},
	} {
		if x.sealed == nil {
			continue
		}
		if s.Sealer == nil {
			return Grant{}, seal.ErrKey
		}
		secret, err := s.Sealer.Open(x.sealed, seal.Place(iqn, g.Name, x.which))
		if err != nil {
			return Grant{}, err
		}
		*x.to = secret
	}
	return out, nil
}
