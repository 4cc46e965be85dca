package catalog

import (
	"errors"
	"iter"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// grantLists are the access lists of all targets, by the name of the target.
type grantLists = iter.Seq2[string, []SealedGrant]

// checkDistinct refuses a secret that serves both initiators and targets as proof: an initiator that knows it could
// answer for the target (RFC 7143 section 12.1.3).
func (s grantSealer) checkDistinct(g *Grant, lists grantLists) error {
	if s.Sealer == nil || g.ChapSecret == "" {
		return nil
	}
	for iqn, list := range lists {
		for _, o := range list {
			is := func(secret string, sealed []byte, which seal.Which) bool { return s.Is(secret, iqn, &o, sealed, which) }
			if m := g.MutualSecret; m != "" && (is(m, o.ChapSecret, seal.Chap) || is(m, o.ChapOldSecret, seal.ChapOld)) {
				return apierr.New(apierr.Invalid, "the mutual secret is the secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
			if is(g.ChapSecret, o.MutualSecret, seal.Mutual) || is(g.ChapOldSecret, o.MutualSecret, seal.Mutual) {
				return apierr.New(apierr.Invalid, "the CHAP secret is the mutual secret of initiator %s of %s: choose another one", o.Name, iqn)
			}
		}
	}
	return nil
}

// lost tells whether the lists have secrets, and all of them are sealed with another key than the present one.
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
