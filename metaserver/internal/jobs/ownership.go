package jobs

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// A copy of a cluster has the id and the repositories of its original. Only one of them owns a repository: the one that has
// written its newest owner record. Adding the next record is a renewal.
//
// Invariants, none of which depends on a clock:
//
//  1. A manifest, a prune, a document, a sealed key and a new format each follow a renewal that began after they were due. Other
//     steps of a backup need any renewal in this term. So a copy is outdated by the original's next write.
//  2. Each record has a new random token, and its number can be created only once. Of two clusters with the same past, one
//     renews, and the other never does again.
//  3. The token is in the metadata before it is in the repository, so the owner recognizes its record after any crash.
//  4. A record has the hardware of the owner's metaservers. A cluster with none of it does not renew, even if it comes first.
//  5. Restored metadata cannot know the newest record. On the owner's hardware it renews nevertheless, once, unless it had
//     already lost the repository.
//  6. Only an administrator's claim overrides 2 and 4.
//  7. A full repository takes no record, but a prune has to free it. Finding the own record is then enough.

const (
	// pendingMax bounds ownership.Pending, and hardwareMax the hardware in an owner record.
	pendingMax, hardwareMax = 32, 128
)

// ownership is the record of this cluster's right to write to a repository. It is keyed by the repository's id, and outlasts its
// removal, so that adding it again changes nothing. Metadata backups omit it.
type ownership struct {
	// Number and Token are those of the last owner record that this cluster is known to have written.
	Number uint64 `json:"number,omitempty"`
	Token  string `json:"token,omitempty"`
	// Pending has the tokens of the later attempts, which may have succeeded, or may still.
	Pending []string `json:"pending,omitempty"`
	// Era is Options.Era at the last renewal or loss.
	Era uint64 `json:"era,omitempty"`
	// Lost means that another cluster with this id has written the newest record. Contested stays set after a claim.
	Lost      bool `json:"lost,omitempty"`
	Contested bool `json:"contested,omitempty"`
}

// owner is the ownership of a repository in memory. The Engine's lock guards it.
type owner struct {
	stored ownership
	// turn is held during a renewal or a check.
	turn chan struct{}
	// otherHardware means that the last check has failed invariant 4.
	otherHardware bool
	// begun counts the renewals of this term, and renewed is the count of the last one that has succeeded.
	begun, renewed uint64
	// drawn is the pending token of this term, which its retries use again.
	drawn string
	// offered is the hardware for which a renewal was started in this term.
	offered []string
}

func (o *owner) needsClaim() bool { return o.stored.Lost || o.otherHardware }

// wrote reports whether the newest record of a repository is no sign of another writer. One below the known number means that
// the repository went back, as after a restore of its file server.
func (o *ownership) wrote(newest *metav1.OwnerRecord) bool {
	token := newest.GetToken()
	switch {
	case slices.Contains(o.Pending, token):
		return true
	case o.Lost:
		return false
	case newest.GetNumber() == o.Number:
		damaged := token == ""
		return token == o.Token || damaged
	}
	return newest.GetNumber() < o.Number
}

// sharesHardware reports whether any running metaserver is among those in a record. A record without any proves nothing.
func sharesHardware(r *metav1.OwnerRecord, running []string) bool {
	return len(r.GetHardware()) == 0 || slices.ContainsFunc(running, func(id string) bool { return slices.Contains(r.GetHardware(), id) })
}

// hasOwners reports whether the cluster keeps owner records.
func (rs *Repositories) hasOwners() bool {
	return rs.e.level >= level.Safeguards && rs.e.o.Hardware != nil
}

func (rs *Repositories) loadOwners(ctx context.Context) error {
	rs.owners = map[string]*owner{}
	return metastore.LoadAll(ctx, rs.e.o.Store, ownershipTable, func(id string, stored *ownership) error {
		rs.ownerLocked(id).stored = *stored
		return nil
	})
}

func (rs *Repositories) ownerLocked(id string) *owner {
	if rs.owners[id] == nil {
		rs.owners[id] = &owner{turn: make(chan struct{}, 1)}
	}
	return rs.owners[id]
}

// NeedsClaim reports whether a repository would be writable, if a copy of this cluster or its original were not using it.
func (rs *Repositories) NeedsClaim(r *Repository) bool {
	rs.e.mu.Lock()
	defer rs.e.mu.Unlock()
	return !r.ReadOnly && rs.ownerLocked(r.ID).needsClaim()
}

// Writable reports whether this cluster may write to a repository, as far as it knows.
func (rs *Repositories) Writable(r *Repository) bool { return !r.ReadOnly && !rs.NeedsClaim(r) }

// ClaimCause says why a repository needs a claim.
func (rs *Repositories) ClaimCause(r *Repository) string {
	rs.e.mu.Lock()
	defer rs.e.mu.Unlock()
	if rs.ownerLocked(r.ID).stored.Lost {
		return "a copy of this cluster, or its original, has written to it"
	}
	return "this cluster has written to it from other machines, so these may be a copy"
}

func (rs *Repositories) claimError(r *Repository) error {
	return apierr.New(apierr.Precondition, "this cluster does not write to repository %s, because %s. "+
		"If this is the real cluster, stop the other one, and run ashlar repository update %s --claim", r.Name, rs.ClaimCause(r), names.Shell(r.Name))
}

// Contested reports whether another cluster with this id may have written to a repository. It looks at the repository, and writes
// nothing to it.
func (rs *Repositories) Contested(ctx context.Context, name string) (bool, error) {
	r, err := rs.find(name, false)
	if err != nil || !rs.hasOwners() {
		return false, err
	}
	n, err := rs.beginRenewal(ctx, r)
	if err != nil {
		return false, err
	}
	defer n.end()
	_, owned, err := n.check(ctx)
	return !owned || n.stored.Contested, err
}

// renew returns nil if this cluster has owned a repository at some time during the call. Concurrent calls share a renewal.
func (rs *Repositories) renew(ctx context.Context, r *repository) error {
	if !rs.hasOwners() {
		return nil
	}
	rs.e.mu.Lock()
	begunBefore := rs.ownerLocked(r.ID).begun
	rs.e.mu.Unlock()

	n, err := rs.beginRenewal(ctx, r)
	if err != nil {
		return err
	}
	defer n.end()
	if n.owner.renewed > begunBefore && !n.owner.needsClaim() {
		return nil
	}

	newest, owned, err := n.check(ctx)
	if err != nil {
		return err
	}
	if !owned {
		return rs.claimError(&r.Repository)
	}
	// Metaservers that are down stay in the record, because they may be the first to run after a power failure.
	down := slices.DeleteFunc(slices.Clone(newest.GetHardware()), func(id string) bool { return slices.Contains(n.hardware, id) })
	err = n.add(ctx, newest, slices.Concat(n.hardware, down))
	if isFull(err) {
		n.succeed() // invariant 7
		return nil
	}
	return err
}

// claim makes this cluster the owner of a repository, whoever was.
func (rs *Repositories) claim(ctx context.Context, r *repository) error {
	if !rs.hasOwners() {
		return nil
	}
	n, err := rs.beginRenewal(ctx, r)
	if err != nil {
		return err
	}
	defer n.end()
	newest, _, err := n.check(ctx)
	if err != nil {
		return err
	}
	return n.add(ctx, newest, n.hardware)
}

// renewal is one turn at the owner records of a repository. Only the holder of the turn changes what needsClaim reads, and the counts.
type renewal struct {
	rs    *Repositories
	r     *repository
	owner *owner
	// count is that of owner.begun. stored is owner.stored, and hardware that of the running metaservers.
	count    uint64
	stored   ownership
	hardware []string
}

func (rs *Repositories) beginRenewal(ctx context.Context, r *repository) (*renewal, error) {
	rs.e.mu.Lock()
	o := rs.ownerLocked(r.ID)
	rs.e.mu.Unlock()
	select {
	case o.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	hardware := rs.e.o.Hardware()
	rs.e.mu.Lock()
	defer rs.e.mu.Unlock()
	o.begun++
	return &renewal{rs: rs, r: r, owner: o, count: o.begun, stored: o.stored, hardware: hardware}, nil
}

func (n *renewal) end() { <-n.owner.turn }

// ask is a call of its own: it never gets the answer of an earlier attempt, and fails soon if the repository is in trouble.
func (n *renewal) ask(ctx context.Context, work *metav1.OwnerWork) (*metav1.OwnerRecord, error) {
	call := fmt.Sprint("renewal ", n.count, " in ", n.r.ID)
	defer n.rs.e.EndCall(call)
	result, err := n.rs.e.ask(WithCall(ctx, call), n.r, &metav1.WorkSpec{Work: &metav1.WorkSpec_Owner{Owner: work}})
	return result.GetOwner(), err
}

func (n *renewal) store(ctx context.Context, next ownership) error {
	return n.rs.e.update(ctx, func(x *metastore.Tx) error {
		x.Put(ownershipTable, n.r.ID, next)
		n.rs.e.apply(x, func() { n.stored, n.owner.stored = next, next })
		return nil
	})
}

// check returns the newest record, and whether this cluster may add the next one.
func (n *renewal) check(ctx context.Context) (newest *metav1.OwnerRecord, owned bool, err error) {
	newest, err = n.ask(ctx, &metav1.OwnerWork{From: n.stored.Number})
	if err != nil {
		return nil, false, err
	}
	restored := n.stored.Era != n.rs.e.o.Era && !n.stored.Lost
	if !n.stored.wrote(newest) && !restored {
		return newest, false, n.lose(ctx)
	}

	owned = sharesHardware(newest, n.hardware)
	n.rs.e.mu.Lock()
	defer n.rs.e.mu.Unlock()
	n.owner.otherHardware = !owned
	return newest, owned, nil
}

func (n *renewal) lose(ctx context.Context) error {
	if n.stored.Lost {
		return nil
	}
	n.rs.e.o.Log.Warn("another cluster with this cluster's id has written to a repository: no longer writing to it", zap.String("repository", n.r.Name))
	next := n.stored
	next.Lost, next.Contested = true, true
	next.Era = n.rs.e.o.Era
	return n.store(ctx, next)
}

// add stores the record after newest.
func (n *renewal) add(ctx context.Context, newest *metav1.OwnerRecord, hardware []string) error {
	// A token that has reached the repository is used up (invariant 2).
	if n.owner.drawn == "" || n.owner.drawn == newest.GetToken() || n.stored.Lost {
		next := n.stored
		token := rand.Text()
		next.Pending = append(slices.Clone(next.Pending[max(len(next.Pending)+1-pendingMax, 0):]), token)
		if slices.Contains(n.stored.Pending, newest.GetToken()) {
			next.Number, next.Token = newest.GetNumber(), newest.GetToken()
		}
		if err := n.store(ctx, next); err != nil {
			return err
		}
		n.owner.drawn = token
	}

	record := &metav1.OwnerRecord{
		Number: max(newest.GetNumber(), n.stored.Number) + 1, Token: n.owner.drawn, Hardware: hardware[:min(len(hardware), hardwareMax)],
	}
	found, err := n.ask(ctx, &metav1.OwnerWork{Create: record})
	if err != nil {
		return err
	}
	switch {
	case found.GetToken() == record.GetToken():
	case found.GetToken() == "" || slices.Contains(n.stored.Pending, found.GetToken()): // an earlier attempt has arrived late
		return newFailure(&metav1.WorkFailure{
			Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: "repository " + n.r.Name + " did not return the owner record that was just stored: try again",
		})
	default:
		if err := n.lose(ctx); err != nil {
			return err
		}
		return n.rs.claimError(&n.r.Repository)
	}

	n.owner.drawn = ""
	err = n.store(ctx, ownership{Number: found.GetNumber(), Token: found.GetToken(), Era: n.rs.e.o.Era, Contested: n.stored.Contested})
	if err == nil {
		n.succeed()
	}
	return err
}

func (n *renewal) succeed() {
	n.rs.e.mu.Lock()
	defer n.rs.e.mu.Unlock()
	n.owner.renewed = n.count
	n.owner.otherHardware = false
	n.rs.e.wakeLocked()
}
