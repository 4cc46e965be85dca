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

// anyInitiator is the name of the wildcard entry, which allows every initiator.
const anyInitiator = "*"

// SealedGrant is an entry of a target's access list, with its secrets encrypted.
type SealedGrant struct {
	Name         string `json:"name"`
	ChapUser     string `json:"chap_user,omitempty"`
	MutualUser   string `json:"mutual_user,omitempty"`
	ChapSecret   []byte `json:"chap_secret,omitempty"`
	MutualSecret []byte `json:"mutual_secret,omitempty"`
	// ChapOldSecret is also valid, so that the initiator has time to switch to ChapSecret.
	ChapOldSecret []byte  `json:"chap_old_secret,omitempty"`
	Binding       Binding `json:"binding,omitzero"`
	// HostName and Generated are as in Grant.
	HostName  string `json:"host_name,omitempty"`
	Generated bool   `json:"generated,omitempty"`
	// NoCHAP means that a request has chosen to do without CHAP. It only keeps the status quiet, so its loss is harmless.
	NoCHAP bool `json:"no_chap,omitempty"`
	// Allowed is the last change of the entry.
	Allowed Stamp `json:"allowed,omitzero"`
}

// Grant is an access entry with its secrets in the clear.
type Grant struct {
	Name                     string
	ChapUser, ChapSecret     string
	MutualUser, MutualSecret string
	// ChapOldSecret is an optional second valid secret of ChapUser, for use during rotation.
	ChapOldSecret string
	// LongSecrets allows secrets that are too long for some initiators.
	LongSecrets bool
	// Alone rejects the entry if the target already allows another initiator.
	Alone bool
	// Replace removes the credentials of an existing entry that this one omits. Otherwise they are kept.
	Replace bool
	// Binding is zero for an entry that is not a binding.
	Binding Binding
	// HostName is the readable name of a host in a host group, in lower case, or empty.
	HostName string
	// Generated means that the metaserver chose ChapSecret for the host, in all its targets, and may therefore return it.
	Generated bool
	// Recovered means that a lost cluster had the entry, so that its name is accepted as it was stored.
	Recovered bool
}

// check validates g and folds its name to lower case. checkMutual follows when the kept credentials are known.
func (g *Grant) check() error {
	if g.Name != anyInitiator && strings.Contains(g.Name, "*") {
		return apierr.New(apierr.Invalid, "%q is a pattern, which access lists do not support: allow each initiator by name, or use * for all", g.Name)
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
		return apierr.New(apierr.Invalid, "a CHAP user name must be at most %d bytes long", chapNameMax)
	case (g.ChapUser == "") != (g.ChapSecret == ""):
		return apierr.New(apierr.Invalid, "CHAP needs both a user and a secret")
	case (g.MutualUser == "") != (g.MutualSecret == ""):
		return apierr.New(apierr.Invalid, "mutual CHAP needs both a user and a secret")
	case g.ChapOldSecret != "" && g.ChapSecret == "":
		return apierr.New(apierr.Invalid, "an old CHAP secret requires a new one: also specify a user and a secret")
	case g.ChapOldSecret != "" && g.ChapOldSecret == g.ChapSecret:
		return apierr.New(apierr.Invalid, "the new and old CHAP secrets are the same: omit the old one")
	}
	for _, s := range []string{g.ChapSecret, g.ChapOldSecret, g.MutualSecret} {
		if err := seal.Check(s, g.LongSecrets); err != nil {
			return err
		}
	}
	return cmp.Or(names.Printable("the CHAP user", g.ChapUser), names.Printable("the mutual CHAP user", g.MutualUser))
}

// checkMutual validates the mutual credentials against the initiator's.
func (g *Grant) checkMutual() error {
	switch {
	case g.MutualUser != "" && g.ChapUser == "":
		return apierr.New(apierr.Invalid, "mutual CHAP requires CHAP: also specify a user and a secret for the initiator")
	case g.MutualSecret != "" && (g.ChapSecret == g.MutualSecret || g.ChapOldSecret == g.MutualSecret):
		return apierr.New(apierr.Invalid, "the CHAP secret and the mutual secret are the same: RFC 7143 section 12.1.3 requires them to differ")
	}
	return nil
}

// grantSealer encrypts and decrypts the CHAP secrets of access entries.
type grantSealer struct {
	Sealer *seal.Sealer // nil if there is no key
}

// checkKey returns an error if an entry has secrets that cannot be encrypted.
func (s grantSealer) checkKey(g *Grant) error {
	if g.ChapSecret != "" && s.Sealer == nil {
		return apierr.New(apierr.Precondition, "the metaserver has no key to encrypt CHAP secrets: set seal-key-file in its configuration")
	}
	return nil
}

// seal returns an access entry of the target iqn, with its secrets encrypted.
func (s grantSealer) seal(iqn string, g *Grant) SealedGrant {
	sealed := func(secret string, which seal.Which) []byte {
		if secret == "" {
			return nil
		}
		return s.Sealer.Seal(secret, seal.Place(iqn, g.Name, which))
	}
	return SealedGrant{
		Name: g.Name, ChapUser: g.ChapUser, MutualUser: g.MutualUser, ChapSecret: sealed(g.ChapSecret, seal.Chap),
		MutualSecret: sealed(g.MutualSecret, seal.Mutual), ChapOldSecret: sealed(g.ChapOldSecret, seal.ChapOld), Binding: g.Binding,
		HostName: g.HostName, Generated: g.Generated,
	}
}

// Is reports whether an entry's sealed secret, which may be nil, equals secret. s.Sealer must not be nil.
func (s grantSealer) Is(secret, iqn string, o *SealedGrant, sealed []byte, which seal.Which) bool {
	if sealed == nil {
		return false
	}
	open, err := s.Sealer.Open(sealed, seal.Place(iqn, o.Name, which))
	return err == nil && open == secret
}

// open returns an access entry with its secrets in the clear.
func (s grantSealer) open(iqn string, g SealedGrant) (Grant, error) {
	out := Grant{Name: g.Name, ChapUser: g.ChapUser, MutualUser: g.MutualUser, Binding: g.Binding, HostName: g.HostName, Generated: g.Generated}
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
