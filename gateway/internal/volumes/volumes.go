// Package volumes implements backend.Backend on the replicated block store. It is independent of iSCSI.
//
//	target.Registry ──► Volumes ──► volumeBackend ──► volume.Handle ──► chunkservers
//	                       │              │
//	                       │              └─► reserver ──► metaserver
//	                       └◄── Update: exports
//
//	volumes.go backends.go              all volumes; their backends, one per initiator
//	backend.go attach.go moves.go       reads and writes; epochs; paths that came back from another gateway
//	reservation.go reset.go fences.go   reservations and logical unit resets, through the metaserver
//	reservation_check.go                commands that read or repeat the reservations, also without a metaserver
//	outdated.go                         access generations that the gateway has missed
//	inflight.go proof.go                aborts and liveness checks of reservation changes
//	space.go waits.go                   space usage; commands that make no progress
//	limits.go                           limits and weights; shares from the metaserver
//	handover.go handover_message.go     the state for a successor
package volumes

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/fetch"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

// Config holds the dependencies and settings of Volumes.
type Config struct {
	Log   *zap.Logger
	Store volume.Doer       // the connections to chunkservers
	Meta  metav1.NodeClient // the active metaserver
	// Identity authenticates the gateway to workers. It is nil in an open cluster.
	Identity *trust.Identity
	// Gateway is the gateway's id, and Port its relative target port.
	Gateway uint64
	Port    uint16
	// InFlight limits the bytes in flight. It must be at least 1.
	InFlight int64
	// Unit returns the logical unit of a volume, or nil. It is not called before Run.
	Unit func(layout.VolumeID) *lu.Unit
}

// Volumes are the volumes that a gateway serves. The registry opens their backends (target.Backends).
type Volumes struct {
	*backends
	cfg Config
}

// New returns an empty Volumes. Update populates it.
func New(cfg Config) *Volumes {
	id := func() uint64 { return cfg.Gateway }
	port := func() uint16 { return cfg.Port }
	v := &Volumes{newBackends(cfg.Store, &attacher{node: cfg.Meta, gateway: id}, cfg.InFlight), cfg}
	v.reserver = newReserver(cfg.Meta, id, cfg.Log)
	v.reserver.unit = cfg.Unit
	v.reserver.port = port
	v.reserver.access = v.access
	v.reserver.fences = &v.fences
	v.moves.log = cfg.Log
	v.useFills(fetch.New(cfg.Identity, cfg.Log))
	return v
}

// Run does the background work until ctx ends.
func (v *Volumes) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return v.reserver.run(ctx) })
	group.Go(func() error { return v.client.Watch(ctx) })
	group.Go(func() error { return v.shareLimits(ctx) })
	return group.Wait()
}

// Wait waits for outstanding requests to the store, and closes the connections to workers.
func (v *Volumes) Wait() {
	v.fills.Close()
	v.client.Wait()
}

// CountStreamEnd is that of volume.Client.
func (v *Volumes) CountStreamEnd() { v.client.CountStreamEnd() }

// SetOutage is that of volume.Client.
func (v *Volumes) SetOutage(lasts bool) { v.client.SetOutage(lasts) }

// CheckResets determines whether the resets in new reservations abort commands of this gateway's sessions.
func (v *Volumes) CheckResets(ctx context.Context, all map[uint64]*backend.Reservations) {
	v.reserver.checkResets(ctx, all)
}

// ExportsApplied is called when the logical units have the reservations of the exports. hasNexus reports whether a
// nexus has a session here. An SPC-2 reservation held through this gateway by a nexus without a session is released:
// either the gateway was restarted, or the session ended before the gateway knew of the reservation.
func (v *Volumes) ExportsApplied(all map[uint64]*backend.Reservations, hasNexus func(reservation.Nexus) bool) {
	v.reserver.setExported()
	for id, r := range all {
		if l := r.State.Legacy; l != nil && l.Port == v.cfg.Port && !hasNexus(l.Nexus) {
			v.reserver.releaseLegacy(layout.VolumeID(id), &reservation.Request{Nexus: l.Nexus, Action: reservation.NexusLost, Since: l.Since})
		}
	}
}

// Moves returns how many times a path has come back from another gateway.
func (v *Volumes) Moves() uint64 { return v.moves.total.Load() }
