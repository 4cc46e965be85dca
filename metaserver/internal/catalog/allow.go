package catalog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/control/initiatorname"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Allow adds an entry to a target's access list, or updates the one with the same name. If g has the binding of a lost
// cluster, a new entry gets it, with a number of this cluster. A new named entry without credentials gets a generated
// secret, unless g.Replace asks for none.
func (ts *Targets) Allow(ctx context.Context, iqn string, g Grant, c Consent) (*TargetRecord, error) {
	if err := cmp.Or(g.check(), ts.secrets.checkKey(&g)); err != nil {
		return nil, err
	}
	chosen := g.ChapUser != "" || g.MutualUser != "" || g.Replace
	c.Credentials = c.Credentials || chosen // credentials for a single entry can mean nothing else
	return ts.change(ctx, iqn, c, func(x *metastore.Tx, t *TargetRecord) (bool, error) {
		i, found := t.search(g.Name)
		if !found {
			if t.entry(g.HostName) != nil { // a recovered host gives way to its successor
				g.HostName = ""
			}
			if g.Binding.Number != 0 {
				g.Binding.Number = ts.newBindingNumber(x)
			}
			if !chosen && g.Name != anyInitiator {
				if err := ts.giveHostSecret(&g, ts.knownHosts(t)); err != nil {
					return false, err
				}
			}
			return true, ts.allow(x, t, &g)
		}
		next, err := ts.updated(t.IQN, &t.Grants[i], g)
		if err != nil {
			return false, err
		}
		old := t.Grants[i]
		if err := ts.allow(x, t, &next); err != nil {
			return false, err
		}
		if ts.sameEntry(t.IQN, old, t.Grants[i]) && !t.Suspends(old) {
			x.Restates()
		}
		return true, nil
	})
}

// sameEntry reports whether two entries differ at most in their stamps, and in how their secrets were sealed.
func (ts *Targets) sameEntry(iqn string, a, b SealedGrant) bool {
	x, errX := ts.secrets.open(iqn, a)
	y, errY := ts.secrets.open(iqn, b)
	return errX == nil && errY == nil && x == y && a.NoCHAP == b.NoCHAP
}

// updated returns the entry that results from a request g for the existing entry old. It keeps the binding, a host name that
// g omits and, unless g.Replace is set, the credentials that g omits. A new CHAP secret ends a rotation.
func (ts *Targets) updated(iqn string, old *SealedGrant, g Grant) (Grant, error) {
	g.Binding = old.Binding
	g.HostName = cmp.Or(g.HostName, old.HostName)
	if g.Replace || g.ChapUser != "" || g.MutualUser != "" {
		g.Binding.Generated = false
	}
	if g.Replace {
		if old.passesOn() && g.ChapUser == "" {
			return g, apierr.New(apierr.Precondition, "the name %s passes from host to host, and only CHAP keeps earlier hosts out: "+
				"specify a user and a secret", g.Name)
		}
		return g, nil
	}
	kept, err := ts.secrets.open(iqn, *old) // empty if the seal key was lost, so that a new CHAP secret repairs the entry
	if g.ChapUser == "" {
		if err != nil {
			return g, errUndecryptable(old)
		}
		g.ChapUser = kept.ChapUser
		g.ChapSecret = kept.ChapSecret
		g.ChapOldSecret = kept.ChapOldSecret
		g.Generated = kept.Generated
	}
	if g.MutualUser == "" {
		g.MutualUser, g.MutualSecret = kept.MutualUser, kept.MutualSecret
	}
	return g, nil
}

// errUndecryptable rejects a request that would keep secrets which were sealed with another key.
func errUndecryptable(g *SealedGrant) error {
	return apierr.New(apierr.Precondition, "the CHAP secret of %s cannot be decrypted: specify the credentials again", g.Name)
}

// allow adds an entry of t to x. The caller must add t to x afterwards.
func (ts *Targets) allow(x *metastore.Tx, t *TargetRecord, g *Grant) error {
	if err := cmp.Or(g.checkMutual(), ts.secrets.checkKey(g), ts.secrets.checkDistinct(g, ts.visibleGrants)); err != nil {
		return err
	}
	for _, o := range t.Grants {
		if g.Alone && o.Name != g.Name {
			return apierr.New(apierr.Precondition, "target %s already allows %s, but exclusive access was requested: deny %s first", t.IQN, o.Name, o.Name)
		}
	}
	rec := ts.secrets.seal(t.IQN, g)
	rec.Allowed = ts.cat.Describer.stamp()
	i, found := t.search(g.Name)
	if err := initiatorname.CheckVisible(g.Name); err != nil && !found && !g.Recovered {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	rec.NoCHAP = g.ChapUser == "" && (!found || g.Replace || t.Grants[i].NoCHAP)
	list := slices.Clone(t.Grants)
	more := rec.bytes()
	switch {
	case found:
		more -= list[i].bytes()
		list[i] = rec
	case len(t.Grants) >= grantsMax:
		return apierr.New(apierr.Exhausted, "target %s has reached the limit of %d initiators: allow this one in another target",
			t.IQN, len(t.Grants))
	default:
		list = slices.Insert(list, i, rec)
	}
	if err := ts.cat.checkText(more); err != nil {
		return err
	}
	ts.lists.put(x, t, list, rec)
	if sizeOf(t) > targetBytesMax {
		return apierr.New(apierr.Exhausted, "the access list of target %s, including its secrets, would be too large for etcd: allow the "+
			"initiator in another target", t.IQN)
	}
	return nil
}

// search returns the position of an initiator's own entry in the access list, and whether there is one.
func (t *TargetRecord) search(initiator string) (int, bool) {
	return slices.BinarySearchFunc(t.Grants, initiator, func(g SealedGrant, name string) int { return strings.Compare(g.Name, name) })
}

// Deny removes the entry with an iSCSI name or a readable name from a target's access list, and raises the access
// generation of the target's volumes. It returns the copysets that have not been notified yet.
func (ts *Targets) Deny(ctx context.Context, iqn, host string) (*TargetRecord, []layout.CopysetID, error) {
	host, err := foldHost(host)
	if err != nil {
		return nil, nil, err
	}
	var raised []layout.VolumeID
	t, err := ts.change(ctx, iqn, Consent{}, func(x *metastore.Tx, t *TargetRecord) (bool, error) {
		gone := t.entry(host)
		if gone == nil {
			return false, t.errNoEntry(host)
		}
		ts.endReservations(x, t, *gone)
		left := slices.DeleteFunc(slices.Clone(t.Grants), func(g SealedGrant) bool { return g.Name == gone.Name })
		ts.lists.delete(x, t, left, gone.Name)
		t.Denied = ts.cat.Describer.stampAfterRestore()
		for _, l := range t.LUNs {
			raised = append(raised, l.Volume)
		}
		ts.cat.Access.revoke(x, t, raised...)
		return true, nil
	})
	if err != nil {
		return nil, nil, err
	}
	pending, err := ts.cat.Access.await(ctx, raised...)
	return t, pending, err
}

// Serves reports whether a target has a LUN and allows an initiator.
func (ts *Targets) Serves(target, initiator string) bool {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	t := ts.mu.targets[target]
	return t != nil && len(t.LUNs) > 0 && t.admits(initiator)
}

// Denies returns a function that reports whether an initiator would lose its access with the entry that Deny would remove.
func (t *TargetRecord) Denies(host string) func(initiator string) bool {
	left := *t
	if gone := t.entry(strings.ToLower(host)); gone != nil {
		left.Grants = slices.DeleteFunc(slices.Clone(t.Grants), func(g SealedGrant) bool { return g.Name == gone.Name })
	}
	return func(initiator string) bool { return !left.admits(initiator) }
}

// Names reports whether an initiator has its own entry in the access list.
func (t *TargetRecord) Names(initiator string) bool {
	_, found := t.search(initiator)
	return found
}

// admits reports whether an entry of the access list applies to an initiator.
func (t *TargetRecord) admits(initiator string) bool {
	return t.Names(initiator) || t.Names(anyInitiator) && matchesAny(initiator)
}

// matchesAny reports whether a wildcard entry applies to an initiator. It does not to a name that belongs to a volume.
func matchesAny(initiator string) bool { return !strings.HasPrefix(initiator, iscsiname.VolumePrefix) }

// admission is the kind of access entry that allows an initiator.
type admission uint8

const (
	byNone admission = iota
	// byAny means that only wildcard entries match.
	byAny
	byName
)

// allowed returns the most specific kind of entry that allows an initiator to use a volume through any target. Only
// entries with the given binding number count. The caller holds the turn or the lock.
func (ts *Targets) allowed(volume layout.VolumeID, initiator string, binding uint64) admission {
	best := byNone
	for _, t := range ts.mapping(volume) {
		for _, g := range t.Grants {
			switch {
			case g.Binding.Number != binding, t.Suspends(g):
			case g.Name == initiator:
				return byName
			case g.Name == anyInitiator && matchesAny(initiator):
				best = byAny
			}
		}
	}
	return best
}
