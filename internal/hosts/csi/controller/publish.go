package controller

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi/publish"
)

// noHost is the name of no node. Unbinding it changes nothing, but waits for the fence of earlier calls.
const noHost = "csi.ashlar.dev/none"

// fencePoll is the pause before an incomplete fence is checked again.
const fencePoll = 500 * time.Millisecond

// ControllerPublishVolume implements csi.ControllerServer.
func (s *Server) ControllerPublishVolume(ctx context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	id, capability := r.GetVolumeId(), r.GetVolumeCapability()
	switch {
	case id == "":
		return nil, missing("the volume id")
	case r.GetNodeId() == "":
		return nil, missing("the node id")
	}
	if err := cmp.Or(checkComplete(capability), checkSupported(capability)); err != nil {
		return nil, err
	}
	node, err := publish.ParseNodeID(r.GetNodeId())
	if err != nil {
		return nil, withCode(codes.NotFound, err)
	}
	ctx, c, end, err := s.begin(ctx, volumeSubject(id))
	if err != nil {
		return nil, err
	}
	defer end()
	v, err := c.volume(ctx, id)
	if err != nil {
		return nil, err
	}
	if err := checkBindings(v, node.Name, multiNode(capability)); err != nil {
		return nil, err
	}
	bound, err := c.admin.BindVolume(ctx, &metav1.BindVolumeRequest{
		Volume: byNAA(id), Host: node.Name, Shared: multiNode(capability), Note: r.GetNodeId(),
	})
	if err != nil {
		return nil, fromAPI(err)
	}
	sealed, err := publish.Encode(r.GetNodeId(), id, bound)
	if err != nil {
		return nil, withCode(codes.Unavailable, err) // not final, because the node is bound and must be unpublished
	}
	return &csi.ControllerPublishVolumeResponse{PublishContext: sealed}, nil
}

// checkBindings returns an error if the bindings of a volume conflict with one for host. Unlike the cluster, it does not
// add a shared binding to an exclusive one, whose host may have mounted a file system.
func checkBindings(v *metav1.Volume, host string, shared bool) error {
	for _, b := range v.GetBindings() {
		switch same := strings.EqualFold(b.GetHost(), host); {
		case same && b.GetShared() != shared:
			return status.Errorf(codes.AlreadyExists, "volume %s is already published to node %s with another access mode", v.GetName(), host)
		case same, shared && b.GetShared():
		case isNode(b):
			return status.Errorf(codes.FailedPrecondition, "volume %s is published to another node, %s", v.GetName(), b.GetNote())
		default:
			return status.Errorf(codes.FailedPrecondition, "volume %s is bound to the host %s outside Kubernetes: see ashlar volume show %[1]s",
				v.GetName(), b.GetHost())
		}
	}
	return nil
}

// isNode reports whether ControllerPublishVolume has made a binding.
func isNode(b *metav1.Binding) bool {
	node, err := publish.ParseNodeID(b.GetNote())
	return err == nil && strings.EqualFold(node.Name, b.GetHost())
}

func publishedNodes(v *metav1.Volume) (ids []string) {
	for _, b := range v.GetBindings() {
		if isNode(b) {
			ids = append(ids, b.GetNote())
		}
	}
	return ids
}

// ControllerUnpublishVolume implements csi.ControllerServer.
func (s *Server) ControllerUnpublishVolume(
	ctx context.Context, r *csi.ControllerUnpublishVolumeRequest,
) (*csi.ControllerUnpublishVolumeResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, missing("the volume id")
	}
	ctx, c, end, err := s.begin(ctx, volumeSubject(r.GetVolumeId()))
	if err != nil {
		return nil, err
	}
	defer end()
	return &csi.ControllerUnpublishVolumeResponse{}, except(codes.NotFound, c.unpublish(ctx, r.GetVolumeId(), r.GetNodeId()))
}

// unpublish unbinds one node, or all nodes if nodeID is empty. A node is identified by its name, because its id changes
// when it loses its key.
func (c call) unpublish(ctx context.Context, id, nodeID string) error {
	v, err := c.anyVolume(ctx, id)
	if err != nil {
		return err
	}
	node, _ := publish.ParseNodeID(nodeID) // nothing is published to an invalid id
	var requests []*metav1.UnbindVolumeRequest
	for _, b := range v.GetBindings() {
		if isNode(b) && (nodeID == "" || strings.EqualFold(b.GetHost(), node.Name)) {
			// With the number, a request that arrives late cannot remove a newer binding of the same node.
			requests = append(requests, &metav1.UnbindVolumeRequest{Volume: byNAA(id), Host: b.GetHost(), Number: b.GetNumber()})
		}
	}
	if len(requests) == 0 { // an earlier attempt may have removed the binding without completing the fence
		requests = append(requests, &metav1.UnbindVolumeRequest{Volume: byNAA(id), Host: noHost})
	}
	for _, q := range requests {
		if err := c.fence(ctx, v, q); err != nil {
			return err
		}
	}
	return nil
}

// fence repeats an UnbindVolume request until all copysets have confirmed it. Without allow_pending, the console would do
// that for each of many volumes, occupy its requests, and report only a timeout.
func (c call) fence(ctx context.Context, v *metav1.Volume, q *metav1.UnbindVolumeRequest) error {
	q.AllowPending = true
	q.Confirmed = new(true) // a node that is dead or cut off cannot log out
	var pending []uint64
	for {
		reply, err := c.admin.UnbindVolume(ctx, q)
		switch {
		case err == nil && len(reply.GetPendingCopysets()) == 0:
			return nil
		case err == nil:
			pending = reply.GetPendingCopysets()
		case pending == nil || final(transient(err)):
			return transient(err)
		}
		if wait.Sleep(ctx, fencePoll) != nil {
			return status.Errorf(codes.Unavailable, "the node is not fenced from volume %s yet, because copyset %d has not confirmed: "+
				"see ashlar copyset show %[2]d", v.GetName(), pending[0])
		}
	}
}
