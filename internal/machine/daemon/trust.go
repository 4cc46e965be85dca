package daemon

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// member describes how a daemon follows the cluster's trust state.
type member struct {
	// role is the role that the daemon needs in the certificate of its machine.
	role trust.Role
	// name identifies the daemon to the metaservers (metav1.FollowRequest).
	name string
	// metaservers provide the state, together with the stored ones. If there are none, only the local files are used.
	metaservers []string
	// listen is the HOST:PORT for calls. A gateway has none.
	listen string
}

func (c *EtcdConfig) member() member {
	return member{trust.Metaserver, "etcd " + c.Listen, c.Metaservers, c.Listen}
}

// member makes a metaserver query itself. A standby redirects to the active one.
func (c *MetaserverConfig) member() member {
	return member{trust.Metaserver, "metaserver " + cmp.Or(c.Advertise, c.Listen), []string{c.Listen}, c.Listen}
}

func (c *ChunkserverConfig) member() member {
	return member{trust.Chunkserver, "chunkserver " + cmp.Or(c.Advertise, c.Listen), c.Metaservers, c.Listen}
}

func (c *GatewayConfig) member() member {
	return member{trust.Gateway, "gateway " + c.Name, c.Metaservers, ""}
}

// follow keeps the Identity up to date until ctx is done. An error stops the daemon.
func (m member) follow(ctx context.Context, id *trust.Identity) error {
	if len(m.metaservers) == 0 {
		return id.Follow(ctx, nil, m.name)
	}
	client, err := metaclient.Dial(m.metaservers, metaclient.Options{Identity: id, Stored: true})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	return id.Follow(ctx, client.Trust(), m.name)
}

// registerTrust adds the metrics of the Identity.
func registerTrust(e env) {
	e.registry.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "ashlar_trust_refusals_total", Help: "Calls and connections refused because of their certificate, token or role.",
		}, func() float64 { return float64(e.identity.Refusals()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ashlar_trust_certificate_end_timestamp_seconds", Help: "Expiry time of this machine's certificate, or 0 if it has none.",
		}, func() float64 { return float64(max(e.identity.Expires().Unix(), 0)) }),
	)
}
