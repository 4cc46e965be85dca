package catalog

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// generatedUser is the CHAP user of generated credentials.
const generatedUser = "ashlar"

// errUnfenced rejects a new binding while the volume's access generation has not reached all its copysets.
var errUnfenced = errors.New("catalog: an earlier host may not be fenced yet")

// BindResult is the result of Targets.Bind.
type BindResult struct {
	Volume *VolumeRecord
	// Pending lists the copysets that may still accept the requests of an earlier host. If there are any, nothing was
	// changed, and the fields below are not set.
	Pending []layout.CopysetID
	Target  *TargetRecord
	Entry   SealedGrant
	// Secret is the CHAP secret if it was generated.
	Secret string
}

// Bind gives a host access to a volume in one transaction, which creates whatever is missing of the volume's target, its
// LUN 0 and the access entry. It is idempotent. q must have passed Check.
func (ts *Targets) Bind(ctx context.Context, q *BindRequest) (BindResult, error) {
	for {
		var out BindResult
		err := ts.cat.w.Update(ctx, func(x *metastore.Tx) error { return ts.bind(x, q, &out) })
		if !errors.Is(err, errUnfenced) {
			return out, err
		}
		if out.Pending, err = ts.cat.Access.await(ctx, out.Volume.ID); err != nil || len(out.Pending) > 0 {
			return out, err
		}
	}
}

func (ts *Targets) bind(x *metastore.Tx, q *BindRequest, out *BindResult) (err error) {
	if out.Volume, err = ts.cat.Volumes.named(q.Volume); err != nil {
		return err
	}
	v := out.Volume
	if v.Identity != nil {
		return apierr.New(apierr.Precondition, "volume %q has kept the identity of another SAN's LUN, and a bound host would look for it "+
			"in vain: map it to a target instead (ashlar target map)", v.Name)
	}
	t, err := ts.bindingTarget(v)
	if err != nil {
		return err
	}
	old, err := q.existing(v.Name, t)
	if err != nil {
		return err
	}
	if old == nil && !q.plain() && ts.cat.o.Raiser != nil && len(ts.cat.revoker.pendingCopysets(v.ID)) > 0 {
		return errUnfenced
	}
	g, err := ts.bindingGrant(x, q, v, t, old)
	if err != nil {
		return err
	}
	if old == nil || v.Restore.Hold || t.Suspends(*old) || !ts.holds(t.IQN, old, &g) { // a new Stamp keeps the entry from being replaced
		if err := ts.allow(x, t, &g); err != nil {
			return err
		}
	}
	consent := Consent{Reuse: q.Reuse, Shared: q.Shared, Open: q.Shared, Credentials: true}
	if err := ts.safeguard(cmp.Or(ts.get(t.IQN), &TargetRecord{}), t, consent); err != nil {
		return err
	}
	ts.put(x, t)
	i, _ := t.search(g.Name)
	out.Target = t
	out.Entry = t.Grants[i]
	if g.Binding.Generated || g.Generated && !q.Limited {
		out.Secret = g.ChapSecret
	}
	if old == nil && out.Entry.passesOn() { // another host may have registered the free name, with SPEC_I_PT
		ts.cat.Reservations.end(x, v.ID, g.Name)
	}
	return nil
}

// bindingTarget returns a copy of a volume's own target, or a new one, with the volume as LUN 0.
func (ts *Targets) bindingTarget(v *VolumeRecord) (*TargetRecord, error) {
	t := ts.get(v.BindingTarget())
	if t != nil {
		t = t.clone()
	} else {
		t = ts.newRecord(v.BindingTarget())
		if len(ts.mu.targets) >= targetsMax {
			return nil, apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d targets, and each bound volume needs one: "+
				"unbind another volume, or map this one to an existing target", len(ts.mu.targets))
		}
		if err := ts.checkShare(v); err != nil {
			return nil, err
		}
	}
	for _, l := range t.LUNs {
		switch {
		case l.LUN == 0 && l.Volume == v.ID:
			return t, nil
		case l.LUN == 0 || l.Volume == v.ID:
			return nil, apierr.New(apierr.Precondition, "volume %q must be LUN 0 of its target, but LUN %d is volume %q: "+
				"unmap that first (ashlar target unmap %s --lun %[2]d)", v.Name, l.LUN, ts.cat.Volumes.nameOf(l.Volume), t.IQN)
		}
	}
	if err := ts.cat.Admit(v, OpMap); err != nil {
		return nil, err
	}
	t.addLUN(LUN{Volume: v.ID})
	return t, nil
}

// bindingGrant returns the access entry for a request. old is the entry that the request repeats, or nil. An existing
// entry keeps its number, even 0, because another one would end the host's sessions.
func (ts *Targets) bindingGrant(x *metastore.Tx, q *BindRequest, v *VolumeRecord, t *TargetRecord, old *SealedGrant) (Grant, error) {
	g, generate := q.Grant, q.Generate
	switch {
	case old != nil && generate:
		kept, err := ts.secrets.open(t.IQN, *old)
		switch {
		case err == nil:
			g = ts.renewed(kept, q.Idle)
			generate = false
		case !old.Binding.Generated && !(old.Generated && q.usesHostSecret()):
			return g, errUndecryptable(old)
		}
		g.Name, g.Binding = old.Name, old.Binding
	case old != nil:
		var err error
		g, err = ts.updated(t.IQN, old, g)
		if err != nil {
			return g, err
		}
	default:
		g.Binding = Binding{Number: ts.newBindingNumber(x), Host: q.Host, CreatedUnixMs: ts.cat.o.Now().UnixMilli()}
	}
	if g.Name == "" {
		g.Name = freeInitiator(v, t)
	}
	if generate {
		g = Grant{Name: g.Name, Binding: g.Binding}
		if err := ts.generate(&g, q, t); err != nil {
			return g, err
		}
	}
	if g.Binding.Number != 0 {
		g.Binding.Shared, g.Binding.Note = q.Shared, q.Note
	}
	return g, q.checkWildcard(old, &g)
}

// generate gives a binding in t a secret. Windows has one secret for the discovery at a portal, so with q.PerHost it is the same
// for all volumes of a host, or for those that a limited user binds.
func (ts *Targets) generate(g *Grant, q *BindRequest, t *TargetRecord) error {
	if q.usesHostSecret() {
		g.Binding.Generated = false
		return ts.giveHostSecret(g, ts.knownHosts(t))
	}
	if q.PerHost && ts.secrets.Sealer == nil {
		return errNoSealKey
	}
	var siblings []*TargetRecord
	if s := ts.cat.scope; s != nil && q.PerHost && q.Grant.Name != "" {
		for _, v := range ts.cat.Volumes.covered(s) {
			other := cmp.Or(ts.get(v.BindingTarget()), &TargetRecord{})
			i, found := other.search(g.Name)
			if found && other.Grants[i].Binding.Generated && !other.Suspends(other.Grants[i]) && ts.cat.coversLUNs(s, other) {
				siblings = append(siblings, other)
			}
		}
	}
	g.ChapUser = generatedUser
	g.ChapSecret = ts.generatedSecret(siblings, g.Name)
	g.Binding.Generated = true
	return nil
}

// holds reports whether storing g in place of old would change nothing.
func (ts *Targets) holds(iqn string, old *SealedGrant, g *Grant) bool {
	was, err := ts.secrets.open(iqn, *old)
	was.LongSecrets = g.LongSecrets
	was.Replace = g.Replace
	choosesNoCHAP := g.Replace && g.ChapUser == "" && !old.NoCHAP
	return err == nil && was == *g && !choosesNoCHAP
}

// UnbindResult is the result of Targets.Unbind.
type UnbindResult struct {
	Volume *VolumeRecord
	// Removed and Left are entries of the volume's target.
	Removed, Left []SealedGrant
	// Pending lists the copysets that may still accept the requests of a host that this or an earlier call has removed.
	Pending []layout.CopysetID
}

// Unbind removes the bindings of a host, which may be named by its initiator, or of all hosts if host is empty. A number
// other than 0 restricts it to that binding. One transaction removes the entries, ends their reservations, raises the
// access generation, and deletes the target if no entry is left. Unbind waits for the copysets even if it removes nothing.
func (ts *Targets) Unbind(ctx context.Context, volume, host string, number uint64) (out UnbindResult, err error) {
	var raised []layout.VolumeID
	emptied := false
	err = ts.cat.w.Update(ctx, func(x *metastore.Tx) (err error) {
		if out.Volume, err = ts.cat.Volumes.named(volume); err != nil {
			return err
		}
		t := cmp.Or(ts.get(out.Volume.BindingTarget()), &TargetRecord{})
		for _, g := range t.Grants {
			if g.removedBy(host, number) {
				out.Removed = append(out.Removed, g)
			} else {
				out.Left = append(out.Left, g)
			}
		}
		if len(out.Removed) == 0 && out.Volume.Restore.Hold { // its copysets may know of the binding
			return errReconciling(out.Volume)
		}
		for _, l := range t.LUNs {
			raised = append(raised, l.Volume)
		}
		if t.IQN != "" && (len(out.Removed) > 0 || len(out.Left) == 0) {
			emptied = ts.unbind(x, t.clone(), &out, raised)
		}
		return nil
	})
	if errors.Is(err, metastore.ErrAlreadyApplied) { // the host was bound again after an earlier attempt, and stays
		out.Left = slices.Concat(out.Left, out.Removed)
		out.Removed = nil
		emptied = false
		err = nil
	}
	if err != nil {
		return out, err
	}
	if out.Pending, err = ts.cat.Access.await(ctx, append(raised, out.Volume.ID)...); emptied && err == nil {
		_ = ts.Delete(ctx, out.Volume.BindingTarget()) // it may be in use again, and an empty target does no harm
	}
	return out, err
}

// unbind adds the removal of entries from t to x, and raises the access generations of its volumes. It reports whether t
// has to be deleted later, because administrators have mapped more volumes there than one transaction can raise.
func (ts *Targets) unbind(x *metastore.Tx, t *TargetRecord, r *UnbindResult, volumes []layout.VolumeID) (emptied bool) {
	ts.endReservations(x, t, r.Removed...)
	t.Denied = ts.cat.Describer.stampAfterRestore()
	if len(r.Left) > 0 {
		for _, g := range r.Removed {
			ts.lists.delete(x, t, r.Left, g.Name)
		}
	} else {
		for len(t.LUNs) > 0 {
			ts.unmap(t, 0, ts.cat.Describer.stampAfterRestore())
		}
		// The next binding has the same LUN 0, so the usual unbind leaves no record.
		t.Freed = slices.DeleteFunc(t.Freed, func(l LUN) bool { return l.LUN == 0 && l.Volume == r.Volume.ID })
		ts.lists.deleteAll(x, t)
	}
	// The volume itself must not wait in t.Raise. If it is not mapped, a restore may be writing under its generation.
	t.Raise = append(t.Raise, volumes...)
	if slices.Contains(t.Raise, r.Volume.ID) {
		t.Raise = slices.DeleteFunc(t.Raise, func(id layout.VolumeID) bool { return id == r.Volume.ID })
		v := ts.cat.Access.nextRights(r.Volume.ID)
		v.Stamps.Unbound = ts.cat.Describer.stamp()
		ts.cat.Volumes.put(x, v)
	}
	ts.cat.Access.raiseListed(x, t)
	if len(r.Left) == 0 && len(t.Raise) == 0 {
		ts.forget(x, t, Stamp{})
		return false
	}
	ts.put(x, t)
	return len(r.Left) == 0
}
