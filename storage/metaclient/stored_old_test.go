package metaclient

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// leveledMeta reports one level in trailers, and another in UpgradeStatus. It does not report a level of 0.
type leveledMeta struct {
	metav1.UnimplementedNodeServer
	metav1.UnimplementedAdminServer
	inTrailer, inStatus level.Level
	registered          atomic.Bool
}

func (m *leveledMeta) ClusterLevel() level.Level { return m.inTrailer }

func (m *leveledMeta) UpgradeStatus(context.Context, *metav1.UpgradeStatusRequest) (*metav1.UpgradeStatusReply, error) {
	if m.inStatus == 0 {
		return nil, status.Error(codes.Unimplemented, "unknown method")
	}
	return &metav1.UpgradeStatusReply{Level: uint32(m.inStatus)}, nil
}

func (m *leveledMeta) RegisterGateway(context.Context, *metav1.RegisterGatewayRequest) (*metav1.RegisterGatewayReply, error) {
	m.registered.Store(true)
	return &metav1.RegisterGatewayReply{}, nil
}

func TestNoRegistrationBelowOldestLevel(t *testing.T) {
	for name, c := range map[string]struct{ inTrailer, inStatus, accepted level.Level }{
		"this release":     {inTrailer: level.Newest, accepted: level.Newest},
		"0.6.0 at level 8": {inStatus: 8, accepted: 8},
		"0.6.0 at level 7": {inStatus: 7},
		"0.1.0":            {},
	} {
		t.Run(name, func(t *testing.T) {
			m := &leveledMeta{inTrailer: c.inTrailer, inStatus: c.inStatus}
			client, err := Dial([]string{metatest.Serve(t, m)}, Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()

			_, err = client.Node().RegisterGateway(t.Context(), &metav1.RegisterGatewayRequest{Name: "g"})
			refused := errors.Is(err, level.ErrTooOld) && status.Code(err) == codes.FailedPrecondition
			if refused != (c.accepted == 0) || m.registered.Load() == refused || client.Level() != c.accepted {
				t.Errorf("error %v, registered %v, level %d", err, m.registered.Load(), client.Level())
			}
		})
	}
}
