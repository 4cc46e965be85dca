package chunkserver

import (
	"bytes"
	"context"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// presenceService serves the Presence service of api/chunk/v1.
type presenceService struct {
	chunkv1.UnimplementedPresenceServer
	cluster [16]byte
	self    layout.ChunkserverID
	// meta is nil for a chunkserver without metaservers.
	meta     *metaclient.Client
	identity *trust.Identity
	log      *zap.Logger
}

// ShowPresence implements chunkv1.PresenceServer.
func (v *presenceService) ShowPresence(ctx context.Context, r *chunkv1.ShowPresenceRequest) (*chunkv1.ShowPresenceReply, error) {
	if r.GetChunkserver() != uint64(v.self) || !bytes.Equal(r.GetClusterId(), v.cluster[:]) {
		return nil, status.Error(codes.FailedPrecondition, "a different chunkserver is at this address")
	}
	if v.meta == nil {
		return &chunkv1.ShowPresenceReply{}, nil
	}
	v.learn(trust.CallerOf(ctx), r.GetMetaserver())
	return &chunkv1.ShowPresenceReply{Metaservers: v.meta.Reported()}, nil
}

// learn stores the address of a metaserver that has proved who it is. That is how a machine finds its cluster again if
// all metaservers have moved while it was off.
func (v *presenceService) learn(from trust.Caller, address string) {
	if address == "" || !from.Certified() || !from.Has(trust.Metaserver) || slices.Contains(trust.MetaserverAddresses(v.identity.Addresses()), address) {
		return
	}
	if err := trust.AddMetaservers(v.identity.Dir(), []string{address}); err != nil {
		v.log.Warn("cannot save the address of the active metaserver", zap.String("address", address), zap.Error(err))
	}
}
