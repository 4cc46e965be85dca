package dev

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// withGateways keeps the names of gateways.
type withGateways struct {
	metav1.AdminClient
	names []string
}

func (c *withGateways) ListGateways(context.Context, *metav1.ListGatewaysRequest, ...grpc.CallOption) (*metav1.ListGatewaysReply, error) {
	r := &metav1.ListGatewaysReply{}
	for _, name := range c.names {
		r.Gateways = append(r.Gateways, &metav1.Gateway{Name: name})
	}
	return r, nil
}

func (c *withGateways) RemoveGateway(_ context.Context, r *metav1.RemoveGatewayRequest, _ ...grpc.CallOption) (*metav1.RemoveGatewayReply, error) {
	c.names = slices.DeleteFunc(c.names, func(name string) bool { return name == r.GetName() })
	return &metav1.RemoveGatewayReply{}, nil
}

// TestRetireGateways: gateways that an earlier run had go off the records; those of this run and of others stay.
func TestRetireGateways(t *testing.T) {
	o := &options{dir: t.TempDir(), gateways: 1}
	if err := os.Mkdir(filepath.Join(o.dir, "conf"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"gateway-1", "gateway-2"} {
		write(t, filepath.Join(o.dir, "conf", name+".yaml"), "")
	}
	c := &withGateways{names: []string{"gateway-1", "gateway-2", "gateway-3", "other"}}
	if err := removeOldGateways(t.Context(), c, o); err != nil {
		t.Fatal(err)
	}
	if want := []string{"gateway-1", "gateway-3", "other"}; !slices.Equal(c.names, want) {
		t.Errorf("on record are %v, want %v", c.names, want)
	}
}
