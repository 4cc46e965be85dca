package setup

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// diskPoll is the pause between two checks of a disk's chunkserver.
const diskPoll = 500 * time.Millisecond

// Cluster is the connection through which the disk commands reach the machine's cluster.
type Cluster struct {
	Admin metav1.AdminClient
	// NoCredentials says why there is no connection, or is nil.
	NoCredentials error
	// Timeout bounds each call, and each wait for the machine's service.
	Timeout time.Duration
}

// Status returns the status of the machine's cluster. A context or a flag may select another cluster, whose
// chunkservers have the same ids.
func (c Cluster) Status(ctx context.Context, cfg *machine.Config, timeout time.Duration) (*metav1.ClusterStatusReply, error) {
	if c.NoCredentials != nil {
		return nil, status.Error(codes.Unauthenticated, c.NoCredentials.Error())
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	if err != nil {
		return nil, err
	}
	if own := ownClusterID(cfg); own != nil && hex.EncodeToString(own) != r.GetClusterId() {
		return nil, fmt.Errorf("this machine belongs to cluster %x, but the command has reached cluster %s: specify --identity-dir %s, or another --context",
			own, r.GetClusterId(), cfg.IdentityDir)
	}
	return r, nil
}

func (c Cluster) drain(ctx context.Context, q *metav1.DrainChunkserverRequest) (*metav1.Chunkserver, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.Admin.DrainChunkserver(ctx, q)
}

// ownClusterID returns the id of the machine's cluster, or nil if neither its certificate nor its disks have one.
func ownClusterID(cfg *machine.Config) []byte {
	if id, err := trust.Open(cfg.IdentityDir, trust.Chunkserver, nil); err == nil && len(id.State().GetClusterId()) > 0 {
		return id.State().GetClusterId()
	}
	for _, d := range cfg.Disks {
		if owner := disks.Inspect(d.Dir).Owner; owner.ID != 0 {
			return owner.Cluster[:]
		}
	}
	return nil
}

// LacksRights reports whether the caller has no credentials that the cluster accepts for a call.
func LacksRights(err error) bool {
	return status.Code(err) == codes.Unauthenticated || status.Code(err) == codes.PermissionDenied
}

func findChunkserver(r *metav1.ClusterStatusReply, id uint64) *metav1.Chunkserver {
	if i := slices.IndexFunc(r.GetChunkservers(), func(c *metav1.Chunkserver) bool { return c.GetId() == id }); i >= 0 {
		return r.GetChunkservers()[i]
	}
	return nil
}

// IsDown reports whether the cluster considers a chunkserver down, and not merely silent.
func IsDown(c *metav1.Chunkserver) bool {
	return c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && !c.GetSilent()
}

// ChunkserverOfDisk returns the chunkserver of a disk, or nil if it has none. id is the one stored on the disk, or 0 if
// the disk does not tell. A chunkserver whose disk has moved to another machine no longer belongs to this entry.
func ChunkserverOfDisk(r *metav1.ClusterStatusReply, cfg *machine.Config, d machine.Disk, id uint64) *metav1.Chunkserver {
	dir := blockdev.Location{Dir: d.Dir}.Clean().Dir
	ports := diskPorts(cfg, d)
	for _, c := range slices.Backward(r.GetChunkservers()) { // the newest first
		if id != 0 && id != c.GetId() {
			continue
		}
		sameAddress := len(ports) > 0 && c.GetAddress() == ports[0].Address || d.Overrides["advertise"] == c.GetAddress()
		l := c.GetLocation()
		// A chunkserver that is down may have the machine's former address. One without a certificate has the host name.
		sameMachine := sameAddress || l.GetMachine() == cfg.Name
		if (l == nil && sameAddress) || (l.GetDir() == dir && sameMachine) {
			return c
		}
	}
	return nil
}

func diskPorts(cfg *machine.Config, d machine.Disk) []machine.Port {
	return slices.DeleteFunc(cfg.Ports(), func(p machine.Port) bool { return p.Daemon != d.Name() })
}
