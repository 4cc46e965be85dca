package gateway

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// registerOnce makes one attempt to register.
func (g *Gateway) registerOnce(ctx context.Context, node metav1.NodeClient, r *metav1.RegisterGatewayRequest) (*metav1.RegisterGatewayReply, error) {
	if g.cfg.Announced() {
		return node.RegisterGateway(ctx, r)
	}
	return node.RegisterUnannouncedGateway(ctx, r)
}

// convert validates and converts the exports for this gateway.
func (g *Gateway) convert(m *metav1.Exports) (*exports, error) {
	if g.cfg.Announced() {
		return newExports(m, g.id.Load())
	}
	// The exports omit unannounced gateways. This one is the only path of its hosts, so it reports no other.
	return newExportsWith(m, g.id.Load(), []*metav1.Gateway{{
		Id: g.id.Load(), Name: g.cfg.Name, Portals: g.cfg.Portals, Up: true,
		Tpgt: g.registration.GetTpgt(), RelativePort: g.registration.GetRelativePort(),
	}})
}
