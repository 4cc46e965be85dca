package catalog

import (
	"context"
	mrand "math/rand/v2"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// earlyNumbers allocates the cluster's early epoch numbers (layout.Early). No number is issued twice: numbers below the
// stored bound belong to this metaserver, and its successor starts above the bound. A number is used up even if the
// response is lost. The turn guards this state.
type earlyNumbers struct {
	next, bound uint64
}

// numbersRecord stores the bound. It has its own table, so that a metaserver that predates early numbers leaves it
// untouched.
type numbersRecord struct {
	Bound uint64 `json:"bound"`
}

const (
	// numbersStep is the number of early numbers that one transaction reserves.
	numbersStep = 1000
	// numbersSkipped is the number of early numbers that each term skips.
	numbersSkipped = 1 << 16
)

// After a metadata restore, early numbers advance by at least restoreStep, which is more than were issued since the
// backup. A random amount is added so that two restores of the same backup differ. There are enough numbers for 500
// restores.
const restoreStep, restoreJitter = 1 << 24, 1 << 26

func (p *Attachments) loadNumbers(ctx context.Context) error {
	return metastore.LoadAll(ctx, p.cat.o.Store, numberTable, func(_ string, r *numbersRecord) error {
		// Numbers issued in the last second before etcd was lost may not have been stored.
		p.numbers = earlyNumbers{next: r.Bound + numbersSkipped, bound: r.Bound}
		return nil
	})
}

// recoverAfterRestore advances the early numbers in x past all that may have been issued since the backup.
func (p *Attachments) recoverAfterRestore(x *metastore.Tx) {
	bound := p.numbers.bound + restoreStep + mrand.Uint64N(restoreJitter)
	x.Put(numberTable, "early", numbersRecord{Bound: bound})
	x.Apply(func() { p.numbers = earlyNumbers{next: bound, bound: bound} })
}

// Number returns the id of an initiator that may use a volume, and an epoch with an early number. The path keeps its
// owner.
func (p *Attachments) Number(
	ctx context.Context, volume layout.VolumeID, initiator string, binding uint64,
) (layout.InitiatorID, layout.Epoch, error) {
	var id layout.InitiatorID
	var epoch layout.Epoch
	err := p.batched(ctx, func(b *attachBatch) (bool, error) {
		a, _, err := b.admit(volume, initiator, binding)
		if err != nil {
			return false, err
		}
		number, err := b.early()
		if err != nil {
			return false, err
		}
		if b.get(volume, a.InitiatorID) == nil { // otherwise the id could be dropped and the name assigned another
			b.put(a)
		}
		id = a.InitiatorID
		epoch = layout.Early(number)
		return p.mu.attachments[volume][id] == nil || number >= p.numbers.bound, nil
	})
	if err != nil {
		return 0, 0, err
	}
	return id, epoch, nil
}

// early allocates the next early number, and raises the bound in the batch if the number reaches it.
func (b *attachBatch) early() (uint64, error) {
	numbers := &b.p.numbers
	number := numbers.next
	if number >= layout.EarlyNumbers {
		return 0, apierr.New(apierr.Exhausted, "all %d early epoch numbers for gateways are used up", layout.EarlyNumbers)
	}
	numbers.next++
	if number >= numbers.bound {
		b.bound = number + numbersStep
	}
	return number, nil
}
