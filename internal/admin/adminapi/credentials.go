package adminapi

import (
	"context"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// A metaserver keeps the credentials that a request omits, but one of release 0.3.0 or earlier removes them, and a client
// cannot tell the two apart. So Allow and Bind look at the entry first, and send no request that would remove its CHAP.

// Access is a request to let a host log in.
type Access struct {
	// Initiator has the host's initiator name, and the credentials to set. An existing entry keeps those that are omitted.
	Initiator *metav1.Initiator
	// NoCHAP removes all credentials of an existing entry. Initiator must have none.
	NoCHAP bool
	// Alone rejects the request if another host has access.
	Alone       bool
	LongSecrets bool
	// RefuseReuse makes Bind fail if LUN 0 of the volume's target last had another volume; see RefusedReuse.
	RefuseReuse bool
}

// keepsCHAP reports whether old, which may be nil, has credentials and the request leaves all of them unchanged.
func (q Access) keepsCHAP(old *metav1.Initiator) bool {
	i := q.Initiator
	given := i.GetChapUser() + i.GetChapSecret() + i.GetChapOldSecret() + i.GetMutualUser() + i.GetMutualSecret()
	return old.GetChapUser() != "" && given == "" && !q.NoCHAP
}

// Change describes what a request did to the credentials of an entry.
type Change struct {
	// CHAPRemoved means that the entry no longer requires CHAP.
	CHAPRemoved bool
	// Warning names credentials that were lost although the request omitted them. It is usually empty.
	Warning string
}

// change compares an entry before and after the request. old may be nil.
func (q Access) change(iqn string, old, now *metav1.Initiator) Change {
	c := Change{CHAPRemoved: old.GetChapUser() != "" && q.NoCHAP}
	if old.GetMutualUser() != "" && now.GetMutualUser() == "" && !q.NoCHAP {
		c.Warning = fmt.Sprintf("%s has its new CHAP secret, but lost its mutual CHAP credentials, because the metaserver runs an earlier release "+
			"or cannot decrypt them: set both again with ashlar target allow %s", old.GetName(), iqn)
	}
	return c
}

// entryOf returns an initiator's own entry in the access list of a target, or nil. t may be nil.
func entryOf(t *metav1.Target, initiator string) *metav1.Initiator {
	for _, i := range t.GetInitiators() {
		if strings.EqualFold(i.GetName(), initiator) {
			return i
		}
	}
	return nil
}

// Allow adds an entry to the access list of a target, or updates it. t is the target's current state.
func Allow(ctx context.Context, admin metav1.AdminClient, t *metav1.Target, q Access) (*metav1.Target, Change, error) {
	old := entryOf(t, q.Initiator.GetName())
	if q.keepsCHAP(old) {
		return t, Change{}, nil
	}
	next, err := admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
		Iqn: t.GetIqn(), Initiator: q.Initiator, LongSecrets: q.LongSecrets, Alone: q.Alone, ReplaceCredentials: q.NoCHAP,
	})
	if err != nil {
		return nil, Change{}, err
	}
	return next, q.change(t.GetIqn(), old, entryOf(next, q.Initiator.GetName())), nil
}
