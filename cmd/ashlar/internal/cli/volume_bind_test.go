package cli

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// binder is a metaserver whose volume is bound to two hosts. It has no call that changes a target.
type binder struct {
	metav1.UnimplementedAdminServer
}

func (binder) ShowVolume(context.Context, *metav1.ShowVolumeRequest) (*metav1.Volume, error) {
	return &metav1.Volume{Name: "v", Bindings: []*metav1.Binding{{Host: "node-1", Initiator: "iqn.0"}, {Host: "node-2", Initiator: "iqn.1", Number: 2}}}, nil
}

func (binder) ShowTarget(context.Context, *metav1.ShowTargetRequest) (*metav1.Target, error) {
	return &metav1.Target{Initiators: []*metav1.Initiator{{Name: "iqn.0"}, {Name: "iqn.1", ChapUser: "anna", MutualUser: "m"}}}, nil
}

func (binder) ListGateways(context.Context, *metav1.ListGatewaysRequest) (*metav1.ListGatewaysReply, error) {
	return &metav1.ListGatewaysReply{Gateways: []*metav1.Gateway{{Name: "g", Portals: []string{"g:3260"}, Up: true}}}, nil
}

func (binder) BindVolume(_ context.Context, q *metav1.BindVolumeRequest) (*metav1.BindVolumeReply, error) {
	switch {
	case q.GetInitiator() == "iqn.1" && q.GetCredentials() == nil:
		return &metav1.BindVolumeReply{Credentials: &metav1.BindingCredentials{ChapUser: "anna", MutualUser: "m"}}, nil
	case q.GetHost() != q.GetInitiator() || q.GetCredentials() == nil || q.GetNote() != "":
		return nil, status.Error(codes.Internal, "the request would raise the feature level")
	case !q.GetShared():
		return nil, status.Error(codes.FailedPrecondition, "bound")
	}
	return &metav1.BindVolumeReply{}, nil
}

func (binder) UnbindVolume(_ context.Context, q *metav1.UnbindVolumeRequest) (*metav1.UnbindVolumeReply, error) {
	if !q.GetAllowPending() || q.GetHost() != "Node-1" {
		return nil, status.Errorf(codes.Internal, "unexpected request %v", q)
	}
	return &metav1.UnbindVolumeReply{Left: []*metav1.Binding{{Host: "node-2", Initiator: "iqn.1"}}, PendingCopysets: []uint64{3}}, nil
}

// TestBindWithOneCall: the commands use BindVolume and UnbindVolume, and name hosts. TestBinding has an earlier metaserver.
func TestBindWithOneCall(t *testing.T) {
	meta := metatest.Serve(t, binder{})
	for line, wanted := range map[string][]string{
		"volume show v":                     {"Bound to", "node-1", "node-2"},
		"volume bind v --to iqn.h":          {"volume v is bound to node-1: unbind it first", "--shared"},
		"volume bind v --to iqn.h --shared": {"g:3260"},
		"volume unbind v --from node-3":     {"volume v is not bound to node-3"},
		"volume unbind v --from Node-1":     {"Still bound to", "node-2", "copysets [3] have not received the change"},
	} {
		out, errs, err := run(t, meta, strings.Fields(line)...)
		if out += errs; err != nil {
			out = err.Error()
		}
		for _, text := range wanted {
			if !strings.Contains(out, text) {
				t.Errorf("%s: %q is missing from %q", line, text, out)
			}
		}
	}
}
