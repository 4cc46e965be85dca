package sealkey

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// stepEvery is the interval at which a replacement advances.
	stepEvery = 500 * time.Millisecond
	// retryAfter is the least length of a term that could not complete step 2.
	retryAfter = time.Minute
)

// Cluster is what a replacement needs of the rest of the term.
type Cluster struct {
	Credentials *auth.Credentials
	// Candidates returns the metaservers that take part in the election, and Machines all machines.
	Candidates func() []election.Candidate
	Machines   func() []*inventory.Machine
	// EndTerm makes the metaserver step down.
	EndTerm func()
}

// Start connects the Keys to the term, before any call is served. It begins step 3 if that is due, so that the rotation
// revokes no machine token of this term.
func (k *Keys) Start(ctx context.Context, c Cluster) error {
	k.cluster = c
	k.began = time.Now()
	if r := k.record(); k.Sealer == nil || !r.Rotating || r.Resealing {
		return nil
	}
	return k.tolerate(k.replaceAuthority(ctx))
}

// Rotate starts a replacement, unless one is in progress. With force, it does not wait for machines that are down.
func (k *Keys) Rotate(ctx context.Context, force bool) error {
	if k.cluster.Credentials.State().Access != auth.AccessClosed {
		return apierr.New(apierr.Precondition, "the cluster is not closed, so the holder of the old key could get the new one too: "+
			"close it first, see ashlar cluster settings and docs/reference/manual-setup.md")
	}
	if _, err := k.cluster.Credentials.ClusterKey(); err != nil {
		return err
	}
	return k.change(ctx, func(x *metastore.Tx, r *Record) error {
		r.Forced = r.Forced || force
		if r.inProgress() {
			return nil
		}
		return k.draw(x, r)
	})
}

// draw begins step 1.
func (k *Keys) draw(x *metastore.Tx, r *Record) error {
	next := trust.NewSealKey()
	if err := trust.SaveSealKeys(k.o.Dir, k.message(next)); err != nil {
		return apierr.New(apierr.Precondition, "the active metaserver cannot store a new seal key (%v): repair its identity-dir, and try again", err)
	}
	r.Current = trust.SealKeyID(k.Sealer.Key())
	r.Next = trust.SealKeyID(next)
	r.Distributed = false
	r.Holders = nil
	x.Apply(func() { k.mu.next = next })
	return nil
}

// Follow notes which keys a metaserver has on disk. It returns those that it should have, or nil if it lacks none or may get none.
func (k *Keys) Follow(ctx context.Context, from *trust.Caller, daemon string, has *metav1.SealKeyIDs) *metav1.SealKeys {
	if has == nil || k.Sealer == nil || k.record().Current == "" || !from.Secure || !from.Has(trust.Metaserver) {
		return nil
	}
	if m := k.cluster.Credentials.Find(from.ID); m == nil || m.Leaving || !slices.Contains(m.Roles, trust.Metaserver) {
		return nil
	}
	if r := k.record(); r.inProgress() && !slices.Contains(r.Holders, from.ID) {
		_ = k.change(ctx, func(_ *metastore.Tx, r *Record) error { // the machine asks again
			if r.inProgress() && !slices.Contains(r.Holders, from.ID) {
				r.Holders = append(slices.Clone(r.Holders), from.ID)
			}
			return nil
		})
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.mu.record
	if r.inProgress() && !slices.Contains(r.Holders, from.ID) {
		return nil
	}
	hasNext := slices.Contains(has.GetPending(), r.Next)
	if hasNext {
		k.mu.confirmed[daemon] = r.Next
	} else {
		delete(k.mu.confirmed, daemon)
	}
	if has.GetCurrent() == r.Current && (hasNext || k.mu.next == nil) {
		return nil
	}
	k.o.Log.Info("sending the seal keys to a metaserver", zap.String("machine", from.Name), zap.String("from", from.Address))
	return k.message(k.mu.next)
}

// awaited returns the names of the machines, or else the metaservers, that step 1 waits for.
func (k *Keys) awaited(r *Record) (names []string) {
	lacks := func(address string) bool {
		k.mu.RLock()
		defer k.mu.RUnlock()
		return k.mu.confirmed["metaserver "+address] != r.Next
	}
	for _, c := range k.cluster.Candidates() {
		if lacks(c.Address) {
			names = append(names, c.Name)
		}
	}
	for _, m := range k.cluster.Machines() {
		for _, s := range m.Metaservers {
			switch {
			case m.Leaving:
				names = append(names, s.Name+" (being removed)")
			case !r.Forced && lacks(s.Address) && !slices.ContainsFunc(k.cluster.Candidates(), s.Is):
				names = append(names, s.Name+" (down)")
			}
		}
	}
	return names
}

// Progress describes the progress of the replacement, or returns "" if there is none.
func (k *Keys) Progress() string {
	r := k.record()
	switch {
	case r.Resealing || r.Distributed:
		return "step 2 of 3, encrypting the secrets with the new key"
	case r.Next != "":
		text := "step 1 of 3, giving the new key to the metaservers"
		if names := k.awaited(r); len(names) > 0 {
			text += "; waiting for " + awaited.List("metaserver", names, func(name string) string { return name })
		}
		return text
	case r.Rotating:
		text := "step 3 of 3, replacing the certificate authority"
		if _, detail, ok := strings.Cut(k.cluster.Credentials.Rotation.Progress(), ", "); ok {
			text += ": " + detail
		}
		return text
	}
	return ""
}

// Run drives a replacement to completion, until ctx is done or the term ends.
func (k *Keys) Run(ctx context.Context) error {
	return metastore.Loop{
		Every: stepEvery, Step: k.step,
		Log: k.o.Log, Failure: "cannot continue to replace the seal key, retrying",
	}.Run(ctx)
}

func (k *Keys) step(ctx context.Context) error {
	k.mu.RLock()
	r := k.mu.record
	hasNext := k.mu.next != nil
	k.mu.RUnlock()
	removed := func(id string) bool { return k.cluster.Credentials.Find(id) == nil }
	switch {
	case k.Sealer == nil || !r.inProgress():
		return nil
	case r.Resealing || r.Distributed && hasNext: // etcd has refused step 2
		if time.Since(k.began) < retryAfter || k.o.Store.Problem() != "" {
			return nil
		}
		return k.endTerm()
	case r.Next != "" && !hasNext, slices.ContainsFunc(r.Holders, removed):
		return k.change(ctx, k.draw)
	case r.Next == "":
		return k.replaceAuthority(ctx)
	case len(k.cluster.Candidates()) == 0 || len(k.awaited(r)) > 0:
		return nil
	}
	err := k.change(ctx, func(_ *metastore.Tx, r *Record) error {
		r.Distributed = true
		return nil
	})
	if err != nil {
		return err
	}
	return k.endTerm()
}

// endTerm leaves step 2 to the next term.
func (k *Keys) endTerm() error {
	k.o.Log.Info("stepping down, so that the next term encrypts the secrets with the new seal key")
	k.cluster.EndTerm()
	return metastore.ErrFenced
}

// replaceAuthority advances step 3.
func (k *Keys) replaceAuthority(ctx context.Context) error {
	c := k.cluster.Credentials
	done, err := c.Rotation.ReplaceExposed(ctx, k.record().Forced)
	if !done {
		return err
	}
	return k.change(ctx, func(_ *metastore.Tx, r *Record) error {
		gone := func(id string) bool {
			m := c.Find(id)
			return m == nil || m.Leaving
		}
		if r.Next == "" && !slices.ContainsFunc(r.Holders, gone) {
			r.Rotating = false
			r.Forced = false
			r.Holders = nil
		}
		return nil
	})
}
