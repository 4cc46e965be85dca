// Package gateway implements the iSCSI gateway daemon. It connects the iSCSI target to the block store.
//
//	initiators ══ portal ─ session ─ scsi ──► backend ──► storage/volume ──► chunkservers
//	                 ▲                           ▲
//	              target ◄──── exports ──────────┘◄── WatchExports ── metaserver
//
// A gateway registers with the metaserver, which assigns its target portal group tag and relative port identifier. It
// starts listening when it has received the exports: the targets, LUNs and access lists. From then on it serves the
// latest exports it has, so I/O continues without a metaserver, although configuration changes and attachments stop.
//
//	gateway.go               startup, export updates, heartbeats, shutdown
//	exports.go redirect.go   conversion of the metaserver's exports
//	exports_index.go         the part of the exports that a change affects
//	space.go                 the space usage of volumes
//	sessions.go reports.go   reports on sessions, links and traffic
//	links.go                 portals without a link
//	isolation.go             sending hosts away when the chunkservers are out of reach
//	handover.go resume.go    passing the sockets and the state to another build, and taking them over
//	metrics.go               metrics
//	isns.go                  registration of the targets with an iSNS server
package gateway

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/volumes"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Options are the dependencies that the process provides to a gateway.
type Options struct {
	Log *zap.Logger
	// Registry receives the metrics. If nil, none are exported.
	Registry prometheus.Registerer
	// Identity holds this machine's certificate. If nil, connections are not encrypted.
	Identity *trust.Identity
	// Version and AdminAddress are reported to the cluster.
	Version, AdminAddress string
}

// Gateway is an iSCSI gateway.
type Gateway struct {
	cfg  Config
	opts Options
	log  *zap.Logger

	// These are set by assemble, before portal.
	meta         *metaclient.Client
	registration *metav1.RegisterGatewayReply
	router       *chunkclient.Router
	volumes      *volumes.Volumes
	registry     *target.Registry

	portal atomic.Pointer[portal.Portal]
	// links is the latest state of the portals.
	links atomic.Pointer[portalLinks]
	// id is assigned by the metaserver.
	id atomic.Uint64
	// tooOld is set if the cluster's level has kept the gateway from registering.
	tooOld atomic.Bool
	// lastReply is when a metaserver last replied to a heartbeat, or nil.
	lastReply atomic.Pointer[time.Time]
	// applied is the revision of the exports in use. exportsApplied is signaled when it changes.
	applied        atomic.Int64
	exportsApplied chan struct{}
	// moved holds the redirect address of each target, by name. mu guards it.
	moved map[string]string
	// index belongs to Resume, and then to watch.
	index *exportIndex
	// spaceRequests decides for which volumes a heartbeat requests the space usage.
	spaceRequests spaceRequests
	// isns registers the exports with an iSNS server. It is nil if registration is off.
	isns *registrar
	// history is the latest known position in the metadata history, and level the cluster's feature level.
	history atomic.Pointer[[]byte]
	level   atomic.Uint32
	// restored holds the predecessor's backends from Resume until Run.
	restored *volumes.Restored
	// handing is held during a handover and during the shutdown, and keeps them apart from checkIsolation.
	handing sync.Mutex

	// mu is held while exports or a space report are applied, and while the state is passed to a successor.
	mu struct {
		iolock.Mutex
		exports  *metav1.Exports // those in use; read-only
		salvaged salvages
	}
}

const (
	// registerTimeout limits one registration attempt, and registerPause separates two attempts.
	registerTimeout, registerPause = 5 * time.Second, 500 * time.Millisecond
	// nameTimeout is how long the gateway waits for its name to become free. A killed gateway counts as up for a few
	// seconds.
	nameTimeout = 15 * time.Second
	// heartbeatInterval is the time between heartbeats.
	heartbeatInterval = time.Second
	// leaveTimeout limits the attempt to notify the cluster of a shutdown.
	leaveTimeout = 500 * time.Millisecond
	// During shutdown, drainTimeout limits the wait for initiators to log out, and closeTimeout the remaining steps.
	drainTimeout, closeTimeout = 2 * time.Second, 5 * time.Second
	// sessions limits the size of the session table, and sessionsPerInitiator the sessions of one initiator.
	sessions, sessionsPerInitiator = 4096, 512
)

// New validates the configuration and returns a Gateway. Nothing is started until Run.
func New(cfg Config, o Options) (*Gateway, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	g := &Gateway{cfg: cfg, opts: o, log: o.Log, exportsApplied: make(chan struct{}, 1), index: newExportIndex(), moved: map[string]string{}}
	g.mu.salvaged = salvages{}
	g.history.Store(new([]byte))
	g.links.Store(&portalLinks{})
	if g.log == nil {
		g.log = zap.NewNop()
	}
	if o.Registry != nil {
		if err := o.Registry.Register(&collector{g}); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// Ready returns nil once the gateway is serving initiators.
func (g *Gateway) Ready() error {
	switch {
	case g.id.Load() == 0 && g.tooOld.Load():
		return fmt.Errorf("the gateway is not registered: %w", level.ErrTooOld)
	case g.id.Load() == 0:
		return errors.New("the gateway is not registered: no metaserver has responded")
	case g.portal.Load() == nil:
		return errors.New("the gateway is waiting for its exports from a metaserver")
	}
	return nil
}

// Run serves until ctx ends.
func (g *Gateway) Run(ctx context.Context) error {
	if g.restored != nil {
		g.restored.Resume()
		g.restored = nil
	} else if err := g.start(ctx); err != nil {
		return err
	}
	defer g.close()
	group, gctx := errgroup.WithContext(ctx)
	if g.isns != nil {
		group.Go(func() error { return g.isns.run(gctx) })
	}
	group.Go(func() error { return g.volumes.Run(gctx) })
	first := make(chan struct{})
	group.Go(func() error { return g.watch(gctx, first) })
	group.Go(func() error { return g.heartbeat(gctx) })
	group.Go(func() error { return g.watchIsolation(gctx) })
	group.Go(func() error { return g.reportSessions(gctx, g.meta.Node()) })
	group.Go(func() error {
		if g.portal.Load() == nil {
			if err := g.listen(gctx, first); err != nil {
				return err
			}
		}
		return g.serve(gctx)
	})
	err := group.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// dial returns a client of the metaservers. It does not wait for them.
func (g *Gateway) dial() (*metaclient.Client, error) {
	return metaclient.Dial(g.cfg.Metaservers, metaclient.Options{Log: g.log, Identity: g.opts.Identity, Stored: true})
}

// start registers the gateway and creates its components.
func (g *Gateway) start(ctx context.Context) error {
	if err := portal.Probe(g.cfg.Portals); err != nil { // do not claim a name if listening would fail
		return err
	}
	meta, err := g.dial()
	if err != nil {
		return err
	}
	reg, err := g.register(ctx, meta.Node())
	if err != nil {
		_ = meta.Close() // nothing is lost
		return err
	}
	g.level.Store(uint32(meta.Level()))
	g.assemble(meta, reg)
	return nil
}

// assemble creates the components of a registered gateway. They export nothing yet.
func (g *Gateway) assemble(meta *metaclient.Client, reg *metav1.RegisterGatewayReply) {
	g.meta, g.registration = meta, reg
	g.id.Store(reg.GetId())
	g.router = chunkclient.NewRouter(chunkclient.Options{
		Cluster: reg.GetClusterId(), Identity: g.opts.Identity,
		// A hypervisor can hide a pause from this machine's clock, but the chunkservers then close its silent streams.
		StreamEnded: func() { g.volumes.CountStreamEnd() },
	})
	g.volumes = volumes.New(volumes.Config{
		Log: g.log, Store: g.router, Meta: meta.Node(), Gateway: reg.GetId(), Port: uint16(reg.GetRelativePort()), InFlight: g.cfg.InFlight,
		Identity: g.opts.Identity, Unit: func(id layout.VolumeID) *lu.Unit { return g.registry.Unit(uint64(id)) },
	})
	g.registry = target.New(g.volumes, target.Limits{Sessions: sessions, SessionsPerInitiator: sessionsPerInitiator})
	if g.cfg.ISNS.Server != "" {
		g.isns = newRegistrar(g.cfg.ISNS, reg.GetId(), reg.GetClusterId(), g.log)
	}
}

// close ends the components that assemble has created.
func (g *Gateway) close() {
	g.router.Close()
	g.volumes.Wait()
	_ = g.meta.Close() // nothing is lost
}

// register registers the gateway, retrying until a metaserver accepts it.
func (g *Gateway) register(ctx context.Context, node metav1.NodeClient) (*metav1.RegisterGatewayReply, error) {
	began := time.Now()
	for logged := ""; ; {
		attempt, cancel := context.WithTimeout(ctx, registerTimeout)
		reply, err := g.registerOnce(attempt, node, &metav1.RegisterGatewayRequest{
			Name: g.cfg.Name, Portals: g.cfg.advertised(), AdminAddress: g.opts.AdminAddress, Version: g.opts.Version, Level: uint32(level.Newest),
			ReadsNaaMark: true,
		})
		cancel()
		if err == nil {
			return reply, nil
		}
		if errors.Is(err, level.ErrTooOld) {
			g.tooOld.Store(true)
		}
		if status.Code(err) == codes.AlreadyExists && time.Since(began) > nameTimeout {
			return nil, fmt.Errorf("the gateway is not registered: %s", status.Convert(err).Message())
		}
		if text := status.Convert(err).Message(); text != logged { // the error changes if a metaserver appears and rejects the gateway
			logged = text
			g.log.Info("waiting to be registered", zap.Error(err))
		}
		if wait.Sleep(ctx, registerPause) != nil {
			return nil, fmt.Errorf("the gateway is not registered: %w", err)
		}
	}
}

// watch applies the initial exports and every later update. It closes first after the first of them.
func (g *Gateway) watch(ctx context.Context, first chan<- struct{}) error {
	cluster := g.registration.GetClusterId()
	return g.meta.WatchExports(ctx, g.id.Load(), func(m *metav1.Exports) error {
		if id := m.GetClusterId(); len(id) > 0 && !bytes.Equal(id, cluster) {
			g.log.Error("a metaserver sent exports of another cluster, keeping the previous exports: check whether etcd has lost the metadata",
				zap.String("cluster", hex.EncodeToString(cluster)), zap.String("other", hex.EncodeToString(id)))
			return nil
		}
		if m.GetRevision() < g.applied.Load() { // older than those of the predecessor
			return nil
		}
		if err := g.apply(ctx, m); err != nil {
			g.log.Error("invalid exports, keeping the previous ones", zap.Error(err))
			return nil
		}
		wait.Signal(g.exportsApplied)
		if first != nil {
			close(first)
			first = nil
		}
		return nil
	})
}

// apply passes what has changed in new exports to all components. It returns an error if they are invalid.
func (g *Gateway) apply(ctx context.Context, m *metav1.Exports) error {
	m = g.index.keepCopies(m)
	part, scope := g.index.next(m)
	e, err := g.convert(part)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.router.SetDirectory(e.directory)
	g.interrupt(g.mu.salvaged, part, scope)
	g.volumes.Update(e.volumes, e.allows, scope.Volumes...)
	g.volumes.SetLimits(e.limits, e.gatewaysUp, scope.Volumes...)
	switch err := g.registry.Update(e.targets, scope); {
	case errors.Is(err, target.ErrShrink):
		g.log.Error("cannot apply part of the exports", zap.Error(err))
	case err != nil:
		return err
	}
	// Reservations are set after the mappings; see backend.Reservations.
	g.volumes.CheckResets(ctx, e.targets.Reservations)
	g.registry.SetReservations(e.targets.Reservations)
	g.finishExportsLocked(m, e, scope)
	return nil
}

// finishExportsLocked is called when the logical units and their sessions have the exports m, whose part in
// scope was converted to e.
func (g *Gateway) finishExportsLocked(m *metav1.Exports, e *exports, scope target.Scope) {
	g.volumes.ExportsApplied(e.targets.Reservations, g.registry.HasNexus)
	g.log.Debug("exports", zap.Int64("revision", e.revision), zap.Int("targets", len(m.GetTargets())))
	g.move(e.targets.Targets, scope.Targets)
	g.index.applied()
	g.spaceRequests.add(scope.Volumes)
	g.isns.set(m)
	g.mu.exports = m
	g.applied.Store(e.revision)
}

// heartbeat sends heartbeats to the metaserver. It reports newly applied exports immediately, because administrative
// commands wait for that.
func (g *Gateway) heartbeat(ctx context.Context) error {
	node := g.meta.Node()
	reports := reports{router: g.router, meters: &g.volumes.Meters, metaservers: g.meta.Reported, counted: time.Now()}
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	unknown := false
	outage := false
	for {
		applied := g.applied.Load()
		links := g.links.Load()
		askSpace, spaceVolumes := g.spaceRequests.next()
		attempt, cancel := context.WithTimeout(ctx, registerTimeout)
		reply, err := node.GatewayHeartbeat(attempt, &metav1.GatewayHeartbeatRequest{
			Id: g.id.Load(), TimeUnixMs: g.opts.Identity.Now().UnixMilli(), Sessions: uint32(g.stats().Sessions), Version: g.opts.Version, Level: uint32(level.Newest),
			ExportsRevision: applied, Space: askSpace, Refusing: g.refusing(), History: *g.history.Load(),
			Refused: g.volumes.Refused(), Links: reports.links(), Traffic: reports.traffic(), NameConflicts: g.nameConflicts(),
			DownPortals: links.messages(), NoLink: links.none, SpaceVolumes: spaceVolumes, ReadsNaaMark: true, Waits: g.volumes.Waits(),
		})
		if silent := err != nil && attempt.Err() != nil; silent != outage {
			outage = silent
			g.volumes.SetOutage(outage)
		}
		cancel()
		gone := status.Code(err) == codes.NotFound
		if gone && !unknown {
			g.log.Warn("the cluster has no record of this gateway, which keeps serving its last exports: restart it", zap.Error(err))
		}
		unknown = gone
		if mark := reply.GetHistory(); len(mark) > 0 {
			g.history.Store(&mark)
		}
		g.level.Store(max(g.level.Load(), reply.GetLevel()))
		if err == nil {
			g.lastReply.Store(new(time.Now()))
		}
		switch {
		case err != nil:
			g.log.Debug("heartbeat", zap.Error(err))
			g.spaceRequests.failed()
		case askSpace:
			g.applySpace(reply.GetSpace(), len(spaceVolumes) == 0)
		}
		select {
		case <-tick.C:
		case <-g.exportsApplied:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leave notifies the cluster of the shutdown, so that the other gateways immediately report the lost paths to hosts. It
// gives up after leaveTimeout; the missing heartbeats then have the same effect.
func (g *Gateway) leave(ctx context.Context, node metav1.NodeClient) {
	attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if _, err := node.GatewayHeartbeat(attempt, &metav1.GatewayHeartbeatRequest{Id: g.id.Load(), Leaving: true}); err != nil {
		g.log.Info("cannot notify the cluster of the shutdown", zap.Error(err))
	}
}

func (g *Gateway) portalConfig() portal.Config {
	cfg := portal.Default()
	cfg.Addresses = g.cfg.Portals
	cfg.Port = target.Port{Group: uint16(g.registration.GetTpgt()), RelativeID: uint16(g.registration.GetRelativePort())}
	return cfg
}

// listen opens the portals when exported is closed.
func (g *Gateway) listen(ctx context.Context, exported <-chan struct{}) error {
	select {
	case <-exported:
	case <-ctx.Done():
		return ctx.Err()
	}
	p, err := portal.New(g.portalConfig(), g.registry, g.log)
	if err != nil {
		return err
	}
	g.portal.Store(p)
	return nil
}

// serve runs the portal until ctx ends, then asks the initiators to log out.
func (g *Gateway) serve(ctx context.Context) error {
	p := g.portal.Load()
	g.log.Info("gateway is serving", zap.Strings("portals", g.cfg.Portals), zap.Uint32("tpgt", g.registration.GetTpgt()))
	running := make(chan error, 1)
	go func() { running <- p.Run(context.WithoutCancel(ctx)) }()
	select {
	case err := <-running:
		return err
	case <-ctx.Done():
	}
	g.handing.Lock() // a handover ends soon after ctx
	defer g.handing.Unlock()
	g.leave(ctx, g.meta.Node())
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	p.Drain(drain)
	cancel()
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err := p.Close(closing); err != nil {
		return err
	}
	return <-running
}

func (g *Gateway) stats() portal.Stats {
	if p := g.portal.Load(); p != nil {
		return p.Stats()
	}
	return portal.Stats{}
}

// refusing returns the limit that is causing hosts to be refused, or "" if there is none.
func (g *Gateway) refusing() string {
	if p := g.portal.Load(); p != nil {
		return p.Refusing()
	}
	return ""
}
