package csi

import (
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// DriverName is the name under which Kubernetes knows the driver.
const DriverName = "csi.ashlar.dev"

// identity implements the Identity service.
type identity struct {
	spec.UnimplementedIdentityServer
	version string
	node    Node
}

func (i *identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: DriverName, VendorVersion: i.version}, nil
}

// GetPluginCapabilities describes the driver as a whole, whichever services this process runs, as CSI requires.
func (*identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	all := []*spec.PluginCapability{{Type: &spec.PluginCapability_VolumeExpansion_{
		VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE},
	}}}
	for _, service := range []spec.PluginCapability_Service_Type{
		spec.PluginCapability_Service_CONTROLLER_SERVICE,
		spec.PluginCapability_Service_GROUP_CONTROLLER_SERVICE,
		spec.PluginCapability_Service_SNAPSHOT_METADATA_SERVICE,
	} {
		all = append(all, &spec.PluginCapability{Type: &spec.PluginCapability_Service_{Service: &spec.PluginCapability_Service{Type: service}}})
	}
	return &spec.GetPluginCapabilitiesResponse{Capabilities: all}, nil
}

// Probe does not ask the cluster. Sidecars exit if it fails, and an outage should show in the events of claims instead.
func (i *identity) Probe(ctx context.Context, _ *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	if i.node != nil {
		if err := i.node.Check(ctx); err != nil {
			return nil, status.Error(codes.FailedPrecondition, status.Convert(err).Message())
		}
	}
	return &spec.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}
