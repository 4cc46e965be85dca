package volumes

import (
	"context"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

// awakeProof is the proof that all commands without an epoch share between two hangs of the process.
type awakeProof struct {
	mu    sync.Mutex
	hangs uint64
	proof volume.Proof
}

// after returns the proof for the time after a number of hangs, or after more.
func (a *awakeProof) after(hangs uint64, newProof func() volume.Proof) volume.Proof {
	a.mu.Lock()
	defer a.mu.Unlock()
	if hangs > a.hangs {
		a.hangs, a.proof = hangs, newProof()
	}
	return a.proof
}

// prove waits until the initiator has proven that it wants the command of ctx: after the last hang, and at most
// a second ago (rule 2 of DESIGN.md). The proof takes no epoch, so the initiator's path stays where it is.
func (bs *backends) prove(ctx context.Context) error {
	for {
		hangs := bs.client.Hangs()
		if err := bs.awake.after(hangs, bs.newProof).Await(ctx); err != nil || bs.client.Hangs() == hangs {
			return err
		}
	}
}
