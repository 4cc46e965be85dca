package volumes

import (
	"context"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// attacher requests epochs from the active metaserver. Handles name their initiators by backend.BoundName.
type attacher struct {
	node    metav1.NodeClient
	gateway func() uint64
}

// NewAttacher returns the attacher of the gateway with the given id. Its handles name their initiators by
// backend.BoundName.
func NewAttacher(node metav1.NodeClient, gateway uint64) volume.Attacher {
	return &attacher{node: node, gateway: func() uint64 { return gateway }}
}

// Attach implements volume.Attacher. It returns volume.ErrAccessRevoked if the metaserver rejects the initiator because
// its access list entry or binding is gone, or too many names have used the volume. The metaserver client retries until
// ctx is done.
func (a *attacher) Attach(ctx context.Context, id layout.VolumeID, name string, had, seen layout.Epoch) (volume.Attachment, error) {
	initiator, binding := backend.SplitBoundName(name)
	reply, err := a.node.Attach(ctx, &metav1.AttachRequest{
		Gateway: a.gateway(), Volume: uint64(id), Initiator: initiator, Binding: binding, Had: uint64(had), Seen: uint64(seen),
	})
	switch status.Code(err) {
	case codes.OK:
		return volume.Attachment{
			Initiator: layout.InitiatorID(reply.GetInitiatorId()),
			Epoch:     layout.Epoch(reply.GetEpoch()),
			Access:    layout.AccessGeneration(reply.GetAccessGeneration()),
		}, nil
	case codes.FailedPrecondition, codes.ResourceExhausted:
		return volume.Attachment{}, fmt.Errorf("%w: %w", volume.ErrAccessRevoked, err)
	}
	return volume.Attachment{}, err
}

// Number implements volume.Attacher.
func (a *attacher) Number(ctx context.Context, id layout.VolumeID, name string) (volume.Attachment, error) {
	initiator, binding := backend.SplitBoundName(name)
	reply, err := a.node.Number(ctx, &metav1.NumberRequest{Gateway: a.gateway(), Volume: uint64(id), Initiator: initiator, Binding: binding})
	return volume.Attachment{Initiator: layout.InitiatorID(reply.GetInitiatorId()), Epoch: layout.Epoch(reply.GetEpoch())}, err
}
