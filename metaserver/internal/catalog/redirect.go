package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// redirectsMax bounds the redirects of a target.
const redirectsMax = 64

// Redirect sends the initiators of a target to another address when they log in at a gateway (login status 0101 or
// 0102, RFC 7143 section 11.13.5).
type Redirect struct {
	// Gateway is the name of the redirecting gateway. Empty means every gateway without its own redirect.
	Gateway string `json:"gateway,omitempty"`
	// Address is HOST:PORT, with IPv6 addresses in brackets. A gateway that listens there serves the target itself.
	Address   string `json:"address"`
	Permanent bool   `json:"permanent,omitempty"`
}

// Redirect sets the redirect of a gateway, or removes it if Address is empty. Existing sessions are not affected.
func (ts *Targets) Redirect(ctx context.Context, iqn string, r Redirect) (*TargetRecord, error) {
	if r.Address != "" {
		if err := names.Address(r.Address); err != nil {
			return nil, err
		}
	}
	return ts.change(ctx, iqn, Consent{}, func(_ *metastore.Tx, t *TargetRecord) (bool, error) {
		i, found := slices.BinarySearchFunc(t.Redirects, r.Gateway, func(a Redirect, name string) int { return cmp.Compare(a.Gateway, name) })
		switch {
		case found && r.Address == "":
			t.Redirects = slices.Delete(t.Redirects, i, i+1)
		case r.Address == "":
			return false, apierr.New(apierr.NotFound, "target %s has no such redirect: see ashlar target show %s", t.IQN, t.IQN)
		case found && t.Redirects[i] == r:
			return false, nil
		case found:
			t.Redirects[i] = r
		case len(t.Redirects) >= redirectsMax:
			return false, apierr.New(apierr.Exhausted, "target %s has reached the limit of %d redirects: remove one first (ashlar target redirect %s --gateway NAME --off)",
				t.IQN, len(t.Redirects), t.IQN)
		default:
			t.Redirects = slices.Insert(t.Redirects, i, r)
		}
		return true, nil
	})
}
