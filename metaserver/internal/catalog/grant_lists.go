package catalog

import (
	"errors"
	"iter"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// grantLists yields the access list of each target, with the target's name.
type grantLists = iter.Seq2[string, []SealedGrant]

// checkDistinct rejects a secret that would authenticate both initiators and targets, because an initiator that knows
// it could impersonate the target (RFC 7143 section 12.1.3).
func (s grantSealer) checkDistinct(g *Grant, lists grantLists) error {
	if s.Sealer == nil || g.ChapSecret == "" {
		return nil
	}
	for iqn, list := range lists {
		for _, o := range list {
			is := func(secret string, sealed []byte, which seal.Which) bool { return s.Is(secret, iqn, &o, sealed, which) }
			if m := g.MutualSecret; m != "" && (is(m, o.ChapSecret, seal.Chap) || is(m, o.ChapOldSecret, seal.ChapOld)) {
				return apierr.New(apierr.Invalid, "the mutual secret is already the CHAP secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
			if is(g.ChapSecret, o.MutualSecret, seal.Mutual) || is(g.ChapOldSecret, o.MutualSecret, seal.Mutual) {
				return apierr.New(apierr.Invalid, "the CHAP secret is already the mutual secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
		}
	}
	return nil
}

// lost reports whether the lists contain secrets and all of them were encrypted with a key other than the current one.
func (s grantSealer) lost(lists grantLists) bool {
	lost := false
	for iqn, list := range lists {
		for _, g := range list {
			if g.ChapSecret == nil && g.MutualSecret == nil {
				continue
			}
			if _, err := s.open(iqn, g); !errors.Is(err, seal.ErrKey) {
				return false
			}
			lost = true
		}
	}
	return lost
}
