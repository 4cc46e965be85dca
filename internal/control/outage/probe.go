package outage

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// probeMax is how long the probes may take. It allows for one lost packet.
	probeMax = 1500 * time.Millisecond
	// probesMax bounds the concurrent probes.
	probesMax = 512
	// anyPort is probed on a machine with no known daemon. A refusal shows that the machine is on.
	anyPort = "7400"
)

// Reach is the result of a probe. A higher value is a better one.
type Reach int

// The results of a probe.
const (
	// Silent means that the machine is off, or that the network to it is broken.
	Silent Reach = iota
	// Stopped means that the machine refuses the connection, so the daemon is not running.
	Stopped
	// Running means that the daemon accepts the connection.
	Running
)

// Machine is a machine of the cluster.
type Machine struct {
	// ID is empty if the machine has no certificate.
	ID, Name string
	// Host is the machine's IP address or host name, and Daemons are the HOST:PORT addresses of its known daemons.
	Host    string
	Daemons []string
	// Reach is set by Probe.
	Reach Reach
}

// Machines returns the machines in a list of stored addresses.
func Machines(stored *metav1.ClusterAddresses) (out []*Machine) {
	for _, m := range stored.GetMachines() {
		daemons := slices.Clone(m.GetMetaservers())
		if m.GetEtcd() != "" {
			daemons = append(daemons, m.GetEtcd())
		}
		out = append(out, &Machine{ID: m.GetId(), Name: m.GetName(), Host: m.GetAddress(), Daemons: daemons})
	}
	return out
}

// Probe connects to all daemons, and sets the Reach of each machine to that of its best one. It returns the result for
// each daemon's address. id may be nil.
func Probe(ctx context.Context, id *trust.Identity, machines []*Machine) map[string]Reach {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	results := make([][]Reach, len(machines))
	var g errgroup.Group
	g.SetLimit(probesMax)
	for i, m := range machines {
		addresses := m.Daemons
		if len(addresses) == 0 {
			addresses = []string{net.JoinHostPort(m.Host, anyPort)}
		}
		results[i] = make([]Reach, len(addresses))
		for j, address := range addresses {
			g.Go(func() error {
				results[i][j] = connect(ctx, id, address)
				return nil
			})
		}
	}
	_ = g.Wait() // no probe returns an error
	daemons := map[string]Reach{}
	for i, m := range machines {
		m.Reach = slices.Max(results[i])
		if len(m.Daemons) == 0 && m.Reach == Stopped {
			m.Reach = Running
		}
		for j, address := range m.Daemons {
			daemons[address] = results[i][j]
		}
	}
	return daemons
}

func connect(ctx context.Context, id *trust.Identity, address string) Reach {
	conn, err := id.DialTCP(ctx, &net.Dialer{}, address)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return Stopped
	}
	if err != nil {
		return Silent
	}
	_ = conn.Close() // nothing was sent
	return Running
}
