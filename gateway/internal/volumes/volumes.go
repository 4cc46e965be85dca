// Package volumes joins SCSI to the store: it implements backend.Backend, a volume as one initiator reaches it.
//
//	target.Registry ──► Volumes ──► volumeBackend ──► volume.Handle ──► chunkservers
//	                       │              │
//	                       │              └─► reserver, erasures ──► metaserver
//	                       └◄── Update: exports
//
//	volumes.go backends.go            all volumes; their backends, one for each initiator
//	backend.go attach.go moves.go     reads and writes; epochs; paths that came back from another gateway
//	reservation.go reset.go fences.go reservations and resets of logical units, through the metaserver
//	awake.go                          the proof of a change of reservations
//	sanitize.go eraser.go space.go    SANITIZE; space
package volumes

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

// Config describes the gateway to its volumes.
type Config struct {
	Log   *zap.Logger
	Store volume.Doer       // the links to chunkservers
	Meta  metav1.NodeClient // the active metaserver
	// Gateway is the gateway's number, Port its relative target port.
	Gateway uint64
	Port    uint16
	// InFlight bounds the bytes of data on their way, at least 1.
	InFlight int64
	// Unit returns the logical unit of a volume, nil if there is none. It is called after Run has begun.
	Unit func(layout.VolumeID) *lu.Unit
}

// Volumes are the volumes that a gateway serves. The registry opens their backends (target.Backends).
type Volumes struct {
	*backends
	port uint16
}

// New returns no volumes; Update brings them.
func New(cfg Config) *Volumes {
	id, port := func() uint64 { return cfg.Gateway }, func() uint16 { return cfg.Port }
	v := &Volumes{newBackends(cfg.Store, &attacher{node: cfg.Meta, gateway: id}, cfg.InFlight), cfg.Port}
	v.reserver = newReserver(cfg.Meta, id, cfg.Log)
	v.reserver.unit, v.reserver.port = cfg.Unit, port
	v.reserver.access, v.reserver.fences, v.reserver.erasures = v.access, &v.fences, v.erasures
	v.erasures.log, v.erasures.change, v.erasures.port = cfg.Log, v.reserver.change, port
	v.moves.log = cfg.Log
	return v
}

// Run does the work that no command waits for, until ctx ends.
func (v *Volumes) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return v.reserver.run(ctx) })
	group.Go(func() error { return v.erasures.run(ctx) })
	group.Go(func() error { return v.client.Watch(ctx) })
	return group.Wait()
}

// Stop interrupts the SANITIZEs that run here. The links of Config.Store can be closed then, and Wait returns after
// that.
func (v *Volumes) Stop() { v.erasures.stop() }

// Wait waits for the requests to the store.
func (v *Volumes) Wait() { v.client.Wait() }

// Judge finds out whether the resets in new reservations end commands of this gateway's sessions.
func (v *Volumes) Judge(ctx context.Context, all map[uint64]*backend.Reservations) {
	v.reserver.judgeAll(ctx, all)
}

// Exported says that the logical units know the reservations of the exports. hasNexus reports whether a nexus has a
// session here. The SPC-2 reservation of another nexus of this gateway ends: either the gateway was restarted, or the
// session ended before the gateway knew of the reservation.
func (v *Volumes) Exported(all map[uint64]*backend.Reservations, hasNexus func(reservation.Nexus) bool) {
	v.reserver.setExported()
	for id, r := range all {
		if l := r.State.Legacy; l != nil && l.Port == v.port && !hasNexus(l.Nexus) {
			v.reserver.end(layout.VolumeID(id), &reservation.Request{Nexus: l.Nexus, Action: reservation.NexusLost, Since: l.Since})
		}
	}
}

// Moves returns how often a path has come back from another gateway.
func (v *Volumes) Moves() uint64 { return v.moves.total.Load() }
