// Package prober makes the probes of other machines for a supervisor. The active metaserver asks for them in its reply to a
// report, and gets the results in the next ones.
package prober

import (
	"context"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
)

// probesMax bounds the probes that are running. A metaserver asks for far fewer.
const probesMax = 64

// Prober has the running probes and their results. Call Wait before dropping it.
type Prober struct {
	// Dial opens the connections.
	Dial probe.Dial

	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		running int
		results []*metav1.ProbeResult
	}
}

// Start starts probes, and does not wait for them.
func (p *Prober) Start(ctx context.Context, targets []*metav1.ProbeTarget) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, target := range targets[:min(len(targets), probesMax-p.mu.running)] {
		p.mu.running++
		p.wg.Go(func() { p.run(ctx, target) })
	}
}

func (p *Prober) run(ctx context.Context, target *metav1.ProbeTarget) {
	o := probe.Run(ctx, p.Dial, target.GetAddress())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.running--
	p.mu.results = append(p.mu.results, &metav1.ProbeResult{
		Machine: target.GetMachine(), Result: string(o.Result), Mtu: uint32(o.MTU), PeerMtu: uint32(o.PeerMTU),
	})
}

// Take returns the results since its last call. Those of a report that fails are not sent again, because they would be out
// of date.
func (p *Prober) Take() []*metav1.ProbeResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	results := p.mu.results
	p.mu.results = nil
	return results
}

// Wait waits for the running probes.
func (p *Prober) Wait() { p.wg.Wait() }
