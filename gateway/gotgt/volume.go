package gotgt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/fetch"
	"github.com/ashlar-storage/ashlar/gateway/internal/volumes"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

const (
	// heartbeatInterval is the time between heartbeats, and heartbeatTimeout limits one of them.
	heartbeatInterval, heartbeatTimeout = time.Second, 5 * time.Second
	// inFlight limits the bytes in flight of large operations.
	inFlight = 64 << 20
)

// Config selects a cluster and one of its volumes.
type Config struct {
	// Metaservers are the HOST:PORT addresses of the metaservers.
	Metaservers []string
	// Identity holds a certificate with the gateway role. If nil, connections are not encrypted.
	Identity *trust.Identity
	// Gateway is the name under which the program registers as a gateway. No running gateway may have it.
	Gateway string
	// Volume is the name of the volume.
	Volume string
	// Initiator is the iSCSI name that the cluster sees for all of gotgt's hosts. A target must allow it, and map the
	// volume for writing. No host and no other program may use the same name.
	Initiator string
	// Log receives failed commands and the loss of access. If nil, nothing is logged.
	Log *zap.Logger
}

// Volume is an open volume. It follows the volume through changes of its copysets and through moves. If the volume is
// unmapped, rolled back or salvaged, or the initiator is denied, all further I/O fails, because gotgt cannot notify
// its hosts. They see a new size only after the next Connect.
type Volume struct {
	log     *zap.Logger
	meta    *metaclient.Client
	gateway uint64
	router  *chunkclient.Router
	client  *volume.Client
	handle  *volume.Handle
	fills   *fetch.Client
	// opened is the volume at the time of Connect.
	opened export

	// applied is the revision of the exports in use. exportsApplied is signaled when it changes.
	applied        atomic.Int64
	exportsApplied chan struct{}

	stop       context.CancelFunc
	background sync.WaitGroup
}

// Connect registers as a gateway without portals, and opens a volume. ctx limits only this call, which waits for an
// active metaserver. The caller must close the result. docs/reference/client.md describes how the cluster treats such a gateway.
func Connect(ctx context.Context, cfg Config) (*Volume, error) {
	initiator, valid := iscsiname.Fold(cfg.Initiator)
	if !valid {
		return nil, fmt.Errorf("the initiator %q is not an iSCSI name", cfg.Initiator)
	}
	meta, err := metaclient.Dial(cfg.Metaservers, metaclient.Options{Log: cfg.Log, Identity: cfg.Identity})
	if err != nil {
		return nil, err
	}
	self, err := meta.Node().RegisterGateway(ctx, &metav1.RegisterGatewayRequest{
		Name: cfg.Gateway, Level: uint32(level.Newest), ReadsNaaMark: true,
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("register the gateway %q: %w", cfg.Gateway, err), meta.Close())
	}

	v := &Volume{log: cmp.Or(cfg.Log, zap.NewNop()), meta: meta, gateway: self.GetId(), exportsApplied: make(chan struct{}, 1)}
	exports, err := v.firstExports(ctx)
	if err != nil {
		return nil, errors.Join(err, v.leave())
	}
	v.opened, err = findExport(exports, initiator, func(m *metav1.Volume) bool { return m.GetName() == cfg.Volume })
	if err != nil {
		return nil, errors.Join(fmt.Errorf("volume %q: %w", cfg.Volume, err), v.leave())
	}

	v.router = chunkclient.NewRouter(chunkclient.Options{Cluster: self.GetClusterId(), Identity: cfg.Identity})
	v.client = volume.New(v.router, volumes.NewAttacher(meta.Node(), v.gateway), inFlight, nil)
	v.fills = fetch.New(cfg.Identity, v.log)
	v.client.Fetcher = v.fills
	access := layout.AccessGeneration(v.opened.volume.GetAccessGeneration())
	v.handle = v.client.Open(v.opened.placement, backend.BoundName(initiator, v.opened.binding), access, nil)
	v.apply(exports)
	v.start(context.WithoutCancel(ctx), cfg)
	return v, nil
}

// start runs a gateway's duties until Close.
func (v *Volume) start(ctx context.Context, cfg Config) {
	ctx, v.stop = context.WithCancel(ctx)
	v.background.Go(func() { v.watch(ctx) })
	v.background.Go(func() { v.heartbeat(ctx) })
	v.background.Go(func() {
		if err := cfg.Identity.Follow(ctx, v.meta.Trust(), "gateway "+cfg.Gateway); err != nil {
			v.revoke(err)
		}
	})
}

// heartbeat keeps the gateway up. It reports newly applied exports immediately, because administrative commands wait
// for that.
func (v *Volume) heartbeat(ctx context.Context) {
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	for {
		if err := v.sendHeartbeat(ctx, false); err != nil {
			v.log.Debug("heartbeat", zap.Error(err))
		}
		select {
		case <-tick.C:
		case <-v.exportsApplied:
		case <-ctx.Done():
			return
		}
	}
}

func (v *Volume) sendHeartbeat(ctx context.Context, leaving bool) error {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	_, err := v.meta.Node().GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{
		Id: v.gateway, TimeUnixMs: time.Now().UnixMilli(), Level: uint32(level.Newest), ReadsNaaMark: true,
		ExportsRevision: v.applied.Load(), Leaving: leaving,
	})
	return err
}

// revoke fails all further I/O.
func (v *Volume) revoke(reason error) {
	if v.handle.Err() != nil {
		return
	}
	v.log.Error("the volume is no longer served", zap.Error(reason))
	v.handle.Revoke(volume.ErrAccessRevoked)
}

// Close fails all I/O, including that in flight, and notifies the cluster that the gateway has stopped. It returns an
// error if no metaserver responds; the cluster then notices the missing heartbeats.
func (v *Volume) Close() error {
	v.handle.Revoke(volume.ErrAccessRevoked)
	v.stop()
	v.background.Wait() // a heartbeat after the last one would bring the gateway up again
	v.router.Close()
	v.fills.Close()
	v.client.Wait()
	return v.leave()
}

// leave sends the last heartbeat, and closes the connections to the metaservers.
func (v *Volume) leave() error {
	err := v.sendHeartbeat(context.Background(), true)
	if err != nil {
		err = fmt.Errorf("notify the cluster of the shutdown: %w", err)
	}
	return errors.Join(err, v.meta.Close())
}
