package setup

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
)

// probeAll probes daemons from an address of this machine, or from any if that is empty. It repeats a probe that the network
// has failed, so that one lost packet does not stop the setup, and returns the better outcome.
func probeAll(ctx context.Context, from string, addresses []string) []probe.Outcome {
	dial := func(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
		d.LocalAddr = dialer(from).LocalAddr
		return network.Dial(ctx, d, address)
	}
	outcomes := make([]probe.Outcome, len(addresses))
	var wg sync.WaitGroup
	for n, address := range addresses {
		wg.Go(func() {
			outcomes[n] = probe.Run(ctx, dial, address)
			if r := outcomes[n].Result; r != probe.Silent && !r.Impaired() {
				return
			}
			if again := probe.Run(ctx, dial, address); probe.Compare(again.Result, outcomes[n].Result) > 0 {
				outcomes[n] = again
			}
		})
	}
	wg.Wait()
	return outcomes
}

// impairedLink returns an error that describes the first impaired link, or nil if there is none.
func impairedLink(addresses []string, outcomes []probe.Outcome) error {
	for n, o := range outcomes {
		if o.Result.Impaired() {
			host, _, _ := net.SplitHostPort(addresses[n])
			fault := probe.Fault{Outcome: o, Machine: "this machine", Peers: []string{host}, Address: addresses[n]}
			return fmt.Errorf("%s. %s %s Then run this command again", fault.Title(), fault.Evidence(), fault.Remedy())
		}
	}
	return nil
}
