package console

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// gateway is a gateway in a table.
type gateway struct {
	*metav1.Gateway
	Badge   badge
	Figures *metav1.Figures
}

// URL returns the address of the gateway's page.
func (g gateway) URL() string { return gatewayAddress(g.GetId()) }

func gateways(s *metav1.ClusterStatusReply, f *metav1.ShowFiguresReply) (out []gateway) {
	figures := byID(f.GetGateways())
	for _, g := range s.GetGateways() {
		b := badge{Word: "up"}
		switch {
		case !g.GetUp():
			b = badge{"down", "critical"}
		case g.GetNoLink():
			b = badge{"no link", "critical"}
		case g.GetCutOff():
			b = badge{"cut off", "critical"}
		case len(g.GetDownPortals()) > 0:
			b = badge{"portal down", "warning"}
		}
		out = append(out, gateway{g, b, figures[g.GetId()]})
	}
	return out
}

func gatewaysPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	return data{"Gateways": gateways(s, f)}, err
}
