package volumes

import (
	"context"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

// hangProof is the liveness check that all commands without an epoch share. It is replaced after each hang of the
// process.
type hangProof struct {
	mu    sync.Mutex
	hangs uint64
	proof volume.Proof
}

// after returns the Proof that applies after at least the given number of hangs.
func (a *hangProof) after(hangs uint64, newProof func() volume.Proof) volume.Proof {
	a.mu.Lock()
	defer a.mu.Unlock()
	if hangs > a.hangs {
		a.hangs, a.proof = hangs, newProof()
	}
	return a.proof
}

// prove waits until the initiator has shown that it still wants the command of ctx, after the last hang and within the
// last second (rule 2 of DESIGN.md). It takes no epoch, so the initiator's path does not move.
func (bs *backends) prove(ctx context.Context) error {
	for {
		hangs := bs.client.Hangs()
		if err := bs.hangProof.after(hangs, bs.newProof).Await(ctx); err != nil || bs.client.Hangs() == hangs {
			return err
		}
	}
}
