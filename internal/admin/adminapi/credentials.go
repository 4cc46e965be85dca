package adminapi

import (
	"context"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Access is a request to let a host log in.
type Access struct {
	// Initiator has the host's initiator name, and the credentials to set. An existing entry keeps those that are omitted.
	Initiator *metav1.Initiator
	// NoCHAP lets the host log in without credentials. Initiator must have none.
	NoCHAP      bool
	LongSecrets bool
	// Shared, Reuse and Confirmed accept what the fields shared, force and confirmed of the API do.
	Shared, Reuse, Confirmed bool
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
		c.Warning = fmt.Sprintf("%s has its new CHAP secret, but lost its mutual CHAP credentials, because the metaserver "+
			"cannot decrypt them: set both again with ashlar target allow %s", old.GetName(), iqn)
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
	next, err := admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
		Iqn: t.GetIqn(), Initiator: q.Initiator, LongSecrets: q.LongSecrets, ReplaceCredentials: q.NoCHAP,
		Shared: q.Shared, Confirmed: &q.Confirmed,
	})
	if err != nil {
		return nil, Change{}, err
	}
	return next, q.change(t.GetIqn(), old, entryOf(next, q.Initiator.GetName())), nil
}
