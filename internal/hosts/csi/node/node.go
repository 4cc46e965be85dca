// Package node implements the CSI Node service. Package host attaches, formats and mounts; this package adds the bind mounts
// and the rules of CSI.
//
//	                      staged                                 published
//	file system           mounted at the staging path            a bind mount of that, read-only if asked
//	raw block             the device node, bound to STAGING/ID   the device node, or that of the loop device if read-only
//	reader-only modes     the same, but always through the loop device
//
// A read-only mount does not stop writes to a device node, or a file system from replaying its journal. So both go through a
// read-only loop device on the volume's multipath device.
//
// Invariants:
//
//  1. The kernel is the only record of what is staged and published. Each call looks at it and makes the remaining changes,
//     so a retry after a crash or a reboot needs no special case.
//  2. One call at a time changes a volume. It continues if its caller gives up, and the retry waits for it.
//  3. A target is bound only to a mount or node of the volume's own device, never to an empty staging directory.
//  4. A device is removed only after the mounts of its node, because its number passes to the next device.
//  5. A device of an earlier binding is never used for a later one: another node may have written in between.
//  6. NodeStageVolume returns a final code only if it leaves nothing new behind, since the kubelet then does not unstage.
//  7. Nothing is deleted but empty files and directories.
//  8. Only the last element of a staging or target path is created, so a mount is always in a directory of the kubelet.
//  9. The node knows that each file system mount needs the network, and does not use the content of a raw block volume.
package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/hosts/csi/publish"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

const (
	// changeMax limits a call that changes a volume. It allows for creating or growing a large file system.
	changeMax = 15 * time.Minute
	// waitMax limits the wait for another call on the same volume. The kubelet's own limit is 2 minutes.
	waitMax = 90 * time.Second
	// cleanupMax limits the undoing of a failed call, and the removal of one leftover.
	cleanupMax = 2 * time.Minute
	// sweepEvery is the interval of the search for leftovers.
	sweepEvery = 30 * time.Second
	// failureKept is how long the health of a volume that is not attached reports why.
	failureKept = 10 * time.Minute
)

// Options configure a Server.
type Options struct {
	// Name is the node's name in Kubernetes.
	Name string
	// StateDir holds the node's key and its attachments. It must outlive the container and a reboot.
	StateDir string
	// MaxVolumes is how many volumes the scheduler may place on the node. 0 is no limit.
	MaxVolumes int64
	// Log receives the changes. It may be nil.
	Log *zap.Logger
}

// attacher is a host.Manager.
type attacher interface {
	Check(context.Context) error
	Attach(context.Context, host.Spec) (*host.Attachment, error)
	Detach(ctx context.Context, naa string, o host.DetachOptions) error
	Show(naa string) (*host.Attachment, error)
	List() ([]*host.Attachment, error)
	Resize(ctx context.Context, naa string, size uint64) (*host.Attachment, error)
	Run(context.Context)
}

// Server is the Node service.
type Server struct {
	csi.UnimplementedNodeServer

	id         string
	name       string // the host of its bindings
	key        *publish.Key
	maxVolumes int64
	log        *zap.Logger
	host       attacher
	kernel     kernel

	mu struct {
		sync.Mutex
		busy     map[string]chan struct{} // closed when the holder is done
		failures map[string]failure       // by volume
	}
}

// failure is why the last NodeStageVolume failed, or could not grow the file system.
type failure struct {
	text string
	at   time.Time
}

// New returns a Server. It creates the node's key if there is none.
func New(o Options) (*Server, error) {
	if o.Log == nil {
		o.Log = zap.NewNop()
	}
	if o.StateDir == "" {
		return nil, errors.New("the node needs a state directory")
	}
	manager, err := host.New(host.Options{StateDir: filepath.Join(o.StateDir, "attachments"), Log: o.Log})
	if err != nil {
		return nil, err
	}
	return newServer(o, manager, linux{})
}

func newServer(o Options, h attacher, k kernel) (*Server, error) {
	if o.MaxVolumes < 0 {
		return nil, fmt.Errorf("the limit of volumes is negative: %d", o.MaxVolumes)
	}
	key, err := publish.LoadKey(filepath.Join(o.StateDir, "node.key"))
	if err != nil {
		return nil, err
	}
	id, err := publish.NodeID(o.Name, key)
	if err != nil {
		return nil, err
	}
	node, err := publish.ParseNodeID(id)
	if err != nil {
		return nil, err
	}
	s := &Server{id: id, name: node.Name, key: key, maxVolumes: o.MaxVolumes, log: o.Log, host: h, kernel: k}
	s.mu.busy = map[string]chan struct{}{}
	s.mu.failures = map[string]failure{}
	return s, nil
}

// Check returns an error unless iscsid and multipathd are running on the node.
func (s *Server) Check(ctx context.Context) error { return s.host.Check(ctx) }

// Run repairs the attachments and removes leftovers, now and every 30 s. It returns nil when ctx is done.
func (s *Server) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.host.Run(ctx) })
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for {
		s.sweep(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// sweep detaches the volumes that are attached but not staged: a call was interrupted, and its retry never came.
func (s *Server) sweep(ctx context.Context) {
	s.forgetFailures()
	attachments, err := s.host.List()
	mounts, err2 := s.kernel.mounts()
	if err := errors.Join(err, err2); err != nil {
		s.log.Warn("cannot look for leftovers", zap.Error(err))
	}
	mounted := map[string]bool{}
	for _, e := range mounts {
		mounted[fmt.Sprintf("%d:%d", e.Major, e.Minor)] = true
	}
	for _, a := range attachments {
		if mounted[a.DeviceNumber] || ctx.Err() != nil {
			continue
		}
		if err := s.sweepVolume(ctx, a.NAA); err != nil {
			s.log.Warn("cannot detach a volume that is not staged", zap.String("volume", a.NAA), zap.Error(err))
		}
	}
}

func (s *Server) sweepVolume(ctx context.Context, id string) error {
	unlock, _ := s.tryLock(id)
	if unlock == nil {
		return nil
	}
	defer unlock()
	v, err := s.inspect(id)
	if err != nil || !v.settled() || len(v.mounts.others(v.devices())) > 0 {
		return err
	}
	s.log.Info("detaching a volume that is not staged", zap.String("volume", id))
	ctx, cancel := context.WithTimeout(ctx, cleanupMax)
	defer cancel()
	return s.detach(ctx, v, false)
}

// tryLock returns the function that releases the key, or else a channel that is closed when its holder does.
func (s *Server) tryLock(key string) (unlock func(), held <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if done, ok := s.mu.busy[key]; ok {
		return nil, done
	}
	done := make(chan struct{})
	s.mu.busy[key] = done
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.busy, key)
		close(done)
	}, nil
}

func (s *Server) lock(ctx context.Context, key string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	for ctx.Err() == nil {
		unlock, held := s.tryLock(key)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-held:
		case <-ctx.Done():
		}
	}
	return nil, status.Error(codes.Aborted, "an earlier call for this volume is still running")
}

// change runs f alone on a volume. Once it has started, only changeMax ends it: a file system that takes longer to create
// than the caller waits would otherwise never be finished.
func (s *Server) change(ctx context.Context, id string, f func(context.Context, *volume) error) error {
	unlock, err := s.lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeMax)
	defer cancel()
	v, err := s.inspect(id)
	if err == nil {
		err = f(ctx, v)
	}
	return withCode(err)
}

// withCode gives an error its gRPC code.
func withCode(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	code := codes.Internal
	switch {
	case errors.Is(err, host.ErrInvalid):
		code = codes.InvalidArgument
	case errors.Is(err, host.ErrConflict):
		code = codes.AlreadyExists
	case errors.Is(err, host.ErrContent), errors.Is(err, host.ErrMissing), errors.Is(err, host.ErrInUse),
		errors.Is(err, host.ErrStale), errors.Is(err, host.ErrNotAttached):
		code = codes.FailedPrecondition
	case errors.Is(err, host.ErrNoPath):
		code = codes.Unavailable
	case errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	}
	return status.Error(code, err.Error())
}

// setFailure records an error for the volume's health, or clears the record if err is nil.
func (s *Server) setFailure(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.mu.failures, id)
		return
	}
	s.mu.failures[id] = failure{status.Convert(err).Message(), time.Now()}
}

func (s *Server) lastFailure(id string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.failures[id].text
}

func (s *Server) forgetFailures() {
	s.mu.Lock()
	failures := maps.Clone(s.mu.failures)
	s.mu.Unlock()
	for id, f := range failures {
		if _, err := s.host.Show(id); errors.Is(err, host.ErrNotAttached) && time.Since(f.at) > failureKept {
			s.setFailure(id, nil)
		}
	}
}

// NodeGetInfo returns the node's ID, which contains its public key.
func (s *Server) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: s.id, MaxVolumesPerNode: s.maxVolumes}, nil
}

// NodeGetCapabilities lists the capabilities. VOLUME_MOUNT_GROUP is not among them, so the kubelet applies fsGroup itself.
func (s *Server) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	reply := &csi.NodeGetCapabilitiesResponse{}
	for _, t := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
		csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.NodeServiceCapability_RPC_GET_STORAGE_HEALTH,
	} {
		reply.Capabilities = append(reply.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return reply, nil
}
