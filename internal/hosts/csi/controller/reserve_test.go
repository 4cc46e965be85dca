package controller

import (
	"context"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// fullCluster refuses every new volume, and keeps the last request.
type fullCluster struct {
	*cluster
	asked *metav1.CreateVolumeRequest
}

func (c *fullCluster) CreateVolume(_ context.Context, r *metav1.CreateVolumeRequest, _ ...grpc.CallOption) (*metav1.Volume, error) {
	c.asked = r
	return nil, status.Error(codes.ResourceExhausted, "disk 1 lacks 1 GiB")
}

func TestReserveParameter(t *testing.T) {
	for text, want := range map[string]*bool{"": nil, "true": new(true), "false": new(false)} {
		c := &fullCluster{cluster: &cluster{}}
		s := New(Options{Admin: c, Users: c, Log: zap.NewNop()})
		_, err := s.CreateVolume(t.Context(), request("", "reserve", text))
		got := &metav1.CreateVolumeRequest{Reserve: c.asked.Reserve}
		if !is(err, codes.ResourceExhausted) || !proto.Equal(got, &metav1.CreateVolumeRequest{Reserve: want}) {
			t.Errorf("%q: %v after the request %v", text, err, c.asked)
		}
	}
}
