package topology

import (
	"context"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// sideProbeEvery is the pause between two rounds of ProbeSides.
const sideProbeEvery = 250 * time.Millisecond

// RunSideProbes calls ProbeSides until ctx is done.
func (t *Topology) RunSideProbes(ctx context.Context, dial probe.Dial) error {
	step := func(ctx context.Context) error {
		t.ProbeSides(func(address string) probe.Result { return probe.Run(ctx, dial, address).Result })
		return nil
	}
	return metastore.Loop{Every: sideProbeEvery, Step: step}.Run(ctx)
}

// ProbeSides tests the links to both sides while two voters cannot reach each other. Heartbeats may be too small to show which
// side's port is at fault, and hosts could not use that side.
func (t *Topology) ProbeSides(run func(address string) probe.Result) {
	ids := t.links.TakeProbes()
	if len(ids) == 0 {
		return
	}
	addresses := t.Chunkservers.Addresses()
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			result := run(addresses[id])
			t.links.Probed(id, result != probe.Silent && !result.Impaired(), t.o.Now())
		})
	}
	wg.Wait()
}
