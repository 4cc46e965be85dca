package catalog

import (
	"context"
	mrand "math/rand/v2"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// earlyNumbers are the early numbers (layout.Early) of the cluster. No number is given twice. Numbers below the bound on
// record belong to this metaserver: another one begins above the bound. A lost answer uses its number up. They are
// guarded by the turn.
type earlyNumbers struct {
	next, bound uint64
}

// numbersRecord is the bound. It has a table of its own, so a metaserver without early numbers leaves it as it is.
type numbersRecord struct {
	Bound uint64 `json:"bound"`
}

const (
	// numbersStep is the number of early numbers that one transaction reserves.
	numbersStep = 1000
	// numbersSkipped is the number of early numbers that each term leaves out.
	numbersSkipped = 1 << 16
)

// When the records are older than the cluster, early numbers go on by restoreStep at least: more than were given
// since. A part of the step is drawn, so that two restores of one backup differ. The numbers last for 500 restores.
const restoreStep, restoreJitter = 1 << 24, 1 << 26

func (p *Attachments) loadNumbers(ctx context.Context) error {
	return metastore.LoadAll(ctx, p.cat.o.Store, numberTable, func(_ string, r *numbersRecord) error {
		// Numbers that were given in the last second before a loss of etcd may not be on record.
		p.numbers = earlyNumbers{next: r.Bound + numbersSkipped, bound: r.Bound}
		return nil
	})
}

// recoverAfterRestore raises the early numbers in x above all that were given, because the records are older than the cluster.
func (p *Attachments) recoverAfterRestore(x *metastore.Tx) {
	bound := p.numbers.bound + restoreStep + mrand.Uint64N(restoreJitter)
	x.Put(numberTable, "early", numbersRecord{Bound: bound})
	x.Apply(func() { p.numbers = earlyNumbers{next: bound, bound: bound} })
}

// Number returns the id of an initiator that may use a volume, and an epoch with an early number. The path stays with
// its gateway.
func (p *Attachments) Number(ctx context.Context, volume layout.VolumeID, initiator string) (layout.InitiatorID, layout.Epoch, error) {
	var id layout.InitiatorID
	var epoch layout.Epoch
	err := p.cat.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		a, _, err := p.admit(x, volume, initiator)
		if err != nil {
			return err
		}
		if p.mu.attachments[volume][a.InitiatorID] == nil { // else the id could be forgotten, and the name get another one
			p.put(x, a)
		}
		id = a.InitiatorID
		epoch, err = p.early(x)
		return err
	})
	if err != nil {
		return 0, 0, err
	}
	return id, epoch, nil
}

// early takes the next early number. If it is not below the bound, x raises the bound.
func (p *Attachments) early(x *metastore.Tx) (layout.Epoch, error) {
	number := p.numbers.next
	if number >= layout.EarlyNumbers {
		return 0, apierr.New(apierr.Exhausted, "all %d numbers for gateways that wait for a path are used up", layout.EarlyNumbers)
	}
	p.numbers.next++
	if number >= p.numbers.bound {
		bound := number + numbersStep
		x.Put(numberTable, "early", numbersRecord{Bound: bound})
		x.Apply(func() { p.numbers.bound = bound })
	}
	return layout.Early(number), nil
}
