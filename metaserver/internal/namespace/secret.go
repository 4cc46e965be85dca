package namespace

import (
	"errors"

	"github.com/ashlar-storage/ashlar/metaserver/internal/grant"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// OpenGrant returns an access entry with its secrets in the clear.
func (ts *Targets) OpenGrant(iqn string, g grant.Sealed) (grant.Clear, error) {
	return ts.secrets.Open(iqn, g)
}

// secretsDiffer refuses a secret that serves both initiators and targets as proof: an initiator that knows it could
// answer for the target (RFC 7143 section 12.1.3).
func (ts *Targets) secretsDiffer(g *grant.Clear) error {
	if ts.secrets.Sealer == nil || g.ChapSecret == "" {
		return nil
	}
	for iqn, t := range ts.mu.targets {
		for _, o := range t.Grants {
			is := func(secret string, sealed []byte, which seal.Which) bool {
				return ts.secrets.Is(secret, iqn, &o, sealed, which)
			}
			if m := g.MutualSecret; m != "" && (is(m, o.ChapSecret, seal.Chap) || is(m, o.ChapOldSecret, seal.ChapOld)) {
				return refuse.As(refuse.Invalid, "the mutual secret is the secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
			if is(g.ChapSecret, o.MutualSecret, seal.Mutual) || is(g.ChapOldSecret, o.MutualSecret, seal.Mutual) {
				return refuse.As(refuse.Invalid, "the CHAP secret is the mutual secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
		}
	}
	return nil
}

// SecretsLost tells whether there are secrets on record, and all of them are sealed with another key than the present
// one.
func (ts *Targets) SecretsLost() bool {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	lost := false
	for iqn, t := range ts.mu.targets {
		for _, g := range t.Grants {
			if g.ChapSecret == nil && g.MutualSecret == nil {
				continue
			}
			if _, err := ts.OpenGrant(iqn, g); !errors.Is(err, seal.ErrKey) {
				return false
			}
			lost = true
		}
	}
	return lost
}
