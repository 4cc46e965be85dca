package chunkserver

import (
	"bytes"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// presenceService serves the Presence service of api/chunk/v1.
type presenceService struct {
	chunkv1.UnimplementedPresenceServer
	cluster     [16]byte
	self        layout.ChunkserverID
	metaservers []string
}

// ShowPresence implements chunkv1.PresenceServer.
func (v *presenceService) ShowPresence(_ context.Context, r *chunkv1.ShowPresenceRequest) (*chunkv1.ShowPresenceReply, error) {
	if r.GetChunkserver() != uint64(v.self) || !bytes.Equal(r.GetClusterId(), v.cluster[:]) {
		return nil, status.Error(codes.FailedPrecondition, "a different chunkserver is at this address")
	}
	return &chunkv1.ShowPresenceReply{Metaservers: v.metaservers}, nil
}
