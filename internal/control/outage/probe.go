package outage

import (
	"context"
	"net"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// probesMax bounds the concurrent probes.
	probesMax = 512
	// surveyProbesMax bounds all probes of a survey, if there are more.
	surveyProbesMax = 4 * time.Second
	// anyPort is probed on a machine with no known daemon. A refusal shows that the machine is on.
	anyPort = "7400"
)

// Machine is a machine of the cluster.
type Machine struct {
	// ID is empty if the machine has no certificate.
	ID, Name string
	// Host is the machine's IP address or host name. Daemons and Portals are the HOST:PORT addresses of its known daemons,
	// and of its gateway.
	Host             string
	Daemons, Portals []string
	// Outcome is set by Probe.
	probe.Outcome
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

// Probe probes all daemons and portals, and sets the Outcome of each machine to its best one. It returns the result for
// each address. id may be nil.
func Probe(ctx context.Context, id *trust.Identity, machines []*Machine) map[string]probe.Result {
	ctx, cancel := context.WithTimeout(ctx, surveyProbesMax)
	defer cancel()
	outcomes := make([][]probe.Outcome, len(machines))
	var g errgroup.Group
	g.SetLimit(probesMax)
	for i, m := range machines {
		addresses := slices.Concat(m.Daemons, m.Portals)
		if len(addresses) == 0 {
			addresses = []string{net.JoinHostPort(m.Host, anyPort)}
		}
		outcomes[i] = make([]probe.Outcome, len(addresses))
		for j, address := range addresses {
			run := probe.Run
			if j >= len(m.Daemons) {
				run = probe.Connect
			}
			g.Go(func() error {
				outcomes[i][j] = run(ctx, id.DialTCP, address)
				if ctx.Err() != nil && outcomes[i][j].Result.Impaired() { // it was cut short
					outcomes[i][j].Result = probe.Accepted
				}
				return nil
			})
		}
	}
	_ = g.Wait() // no probe returns an error
	results := map[string]probe.Result{}
	for i, m := range machines {
		m.Outcome = slices.MaxFunc(outcomes[i], func(a, b probe.Outcome) int { return probe.Compare(a.Result, b.Result) })
		addresses := slices.Concat(m.Daemons, m.Portals)
		if len(addresses) == 0 && m.Result == probe.Refused {
			m.Result = probe.Accepted
		}
		for j, address := range addresses {
			results[address] = outcomes[i][j].Result
		}
	}
	return results
}
