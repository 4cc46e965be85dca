package metarpc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// ticketLife is how long a ticket is valid. The client then gets a new one.
	ticketLife = 10 * time.Minute
	// ticketsMax bounds the tickets of a term. The oldest one of the token with the most makes room for a new one.
	ticketsMax = 4096
)

// ticket permits one export or import through workers.
type ticket struct {
	volume layout.VolumeID
	// cut is 0 for an import.
	cut     uint64
	expires time.Time
	// caller and token are the credentials of the call that got the ticket. They are checked again at each use.
	caller trust.Caller
	token  string
}

// ticketTable holds the tickets of a term by the SHA-256 of their secrets. They are not stored: after a failover the
// client gets a new one.
type ticketTable struct {
	mu    sync.Mutex
	bySum map[string]ticket
}

// issue adds a ticket and returns its secret.
func (ts *ticketTable) issue(k ticket, now time.Time) []byte {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.bySum == nil {
		ts.bySum = map[string]ticket{}
	}
	maps.DeleteFunc(ts.bySum, func(_ string, old ticket) bool { return now.After(old.expires) })
	if len(ts.bySum) >= ticketsMax {
		ts.evict()
	}
	secret := rand.Text()
	k.expires = now.Add(ticketLife)
	ts.bySum[trust.SecretSum(secret)] = k
	return []byte(secret)
}

// evict removes the oldest ticket of the token that has the most. The caller holds mu.
func (ts *ticketTable) evict() {
	counts := map[string]int{}
	for _, k := range ts.bySum {
		counts[k.token]++
	}
	first := slices.MinFunc(slices.Collect(maps.Keys(ts.bySum)), func(a, b string) int {
		x := ts.bySum[a]
		y := ts.bySum[b]
		return cmp.Or(counts[y.token]-counts[x.token], x.expires.Compare(y.expires))
	})
	delete(ts.bySum, first)
}

func (ts *ticketTable) find(secret []byte, now time.Time) (ticket, bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	k, ok := ts.bySum[trust.SecretSum(string(secret))]
	return k, ok && !now.After(k.expires)
}

// OpenTransfer implements metav1.AdminServer.
func (a *adminServer) OpenTransfer(ctx context.Context, r *metav1.OpenTransferRequest) (*metav1.OpenTransferReply, error) {
	t := termOf(ctx)
	k := ticket{volume: layout.VolumeID(r.GetVolumeId()), cut: r.GetCut(), caller: trust.CallerOf(ctx), token: tokenOf(ctx)}
	if _, err := t.transferOf(k, false); err != nil {
		return nil, err
	}
	workers := t.Jobs.Workers.Addresses()
	if len(workers) == 0 {
		return &metav1.OpenTransferReply{}, nil
	}
	if err := a.readers.note(auditedReader{metastore.CallerOf(ctx), r.GetVolumeId(), r.GetCut()}, func() error { return t.Audit.Note(ctx) }); err != nil {
		return nil, err
	}
	return &metav1.OpenTransferReply{Workers: workers, Ticket: t.tickets.issue(k, time.Now())}, nil
}

// ResolveTransfer implements metav1.NodeServer.
func (n *nodeServer) ResolveTransfer(ctx context.Context, r *metav1.ResolveTransferRequest) (*metav1.ResolveTransferReply, error) {
	t := termOf(ctx)
	k, ok := t.tickets.find(r.GetTicket(), time.Now())
	if !ok {
		return &metav1.ResolveTransferReply{Refusal: "the ticket has expired, or is from another metaserver"}, nil
	}
	if !t.stillPermitted(n.s.o.Identity, k) {
		return &metav1.ResolveTransferReply{Refusal: "the owner of the ticket no longer has the permission"}, nil
	}
	out, err := t.transferOf(k, r.GetGrant())
	if refusal, ok := errors.AsType[*apierr.Error](err); ok {
		return &metav1.ResolveTransferReply{Refusal: refusal.Text}, nil
	}
	return out, err
}

// stillPermitted reports whether the caller who got a ticket would get one now.
func (t *activeTerm) stillPermitted(id *trust.Identity, k ticket) bool {
	claim := &trust.Claim{Caller: k.caller, Subject: "OpenTransfer", Right: trust.Method(metav1.Admin_OpenTransfer_FullMethodName, nil)}
	if c := t.Credentials; c != nil {
		claim.Access = clusterview.AccessOf(c.State().Access)
		if k.caller.Certified() && slices.ContainsFunc(c.State().Removed, func(r auth.Removal) bool { return r.ID == k.caller.ID }) {
			return false
		}
		if k.token != "" {
			u, rank, err := c.Users.Authenticate(k.token)
			if err != nil {
				return false
			}
			if s := userScope(u); s != nil && t.Catalog.CheckScope(s, &catalog.Subjects{IDs: []layout.VolumeID{k.volume}}) != nil {
				return false
			}
			claim.Rank = rank
		}
	}
	return id.Check(claim) == nil
}

// transferOf returns the snapshot or the volume of a ticket, and for an import a new grant if that is wanted.
func (t *activeTerm) transferOf(k ticket, grant bool) (*metav1.ResolveTransferReply, error) {
	if k.cut != 0 {
		m, err := t.Catalog.Snapshots.Placed(k.volume, k.cut)
		if err != nil {
			return nil, err
		}
		return &metav1.ResolveTransferReply{Volume: direct.VersionMessage(m, k.cut)}, nil
	}
	if !grant {
		v, err := t.Catalog.Clones.Imports.Volume(k.volume)
		if err != nil {
			return nil, err
		}
		return &metav1.ResolveTransferReply{Volume: direct.VersionMessage(v.Map, 0)}, nil
	}
	g, v, err := t.Catalog.Clones.Imports.Grant(k.volume)
	if err != nil {
		return nil, err
	}
	return &metav1.ResolveTransferReply{Volume: direct.VersionMessage(v.Map, 0), Grant: g.Message()}, nil
}
