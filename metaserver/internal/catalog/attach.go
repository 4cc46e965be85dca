package catalog

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on the path moves recorded in an attachment.
const (
	// movesWindow is the period over which moves are counted.
	movesWindow = 10 * time.Minute
	// movesMax bounds the recorded moves. It exceeds the number of intervals in movesWindow.
	movesMax = 64
	// movesInterval is the time within which many moves are no worse than one. Linux reads a new disk through all of its
	// paths at once, so each boot moves the path dozens of times.
	movesInterval = 10 * time.Second
)

// Moves returns the number of moves in the ten minutes before now.
func (a *Attachment) Moves(now time.Time) int { return len(a.recentMoves(now)) }

// recentMoves returns a copy of the times of the moves in the ten minutes before now.
func (a *Attachment) recentMoves(now time.Time) []int64 {
	return slices.DeleteFunc(slices.Clone(a.MovesUnixMs), func(m int64) bool {
		return now.Sub(time.UnixMilli(m)).Abs() >= movesWindow // the clock may have gone back
	})
}

// busyIntervals returns the number of intervals with a move in the ten minutes before now.
func (a *Attachment) busyIntervals(now time.Time) int {
	recent := a.recentMoves(now)
	return len(slices.CompactFunc(recent, sameInterval))
}

func sameInterval(a, b int64) bool {
	return a/movesInterval.Milliseconds() == b/movesInterval.Milliseconds()
}

// dropMove removes the oldest move whose interval has another one, so that a burst does not erase what came before it.
func dropMove(moves []int64) []int64 {
	for i := range len(moves) - 1 {
		if sameInterval(moves[i], moves[i+1]) {
			return slices.Delete(moves, i, i+1)
		}
	}
	return moves[1:] // the clock has jumped
}

// Attach makes gateway the owner of an initiator's path to a volume, with a new epoch. It returns the attachment and
// the volume's access generation. A target that maps the volume must allow the initiator, under the binding
// number with which it logged in.
//
// had is the gateway's current epoch, or 0. If the gateway still owns the path, it keeps that epoch and nothing is
// stored. seen is the highest epoch that the gateway knows of, since gateways issue some epochs themselves.
func (p *Attachments) Attach(
	ctx context.Context, gateway uint64, volume layout.VolumeID, initiator string, binding uint64, had, seen layout.Epoch,
) (*Attachment, layout.AccessGeneration, error) {
	var out *Attachment
	var access layout.AccessGeneration
	err := p.batched(ctx, func(b *attachBatch) (bool, error) {
		old, right, err := b.admit(volume, initiator, binding)
		if err != nil {
			return false, err
		}
		access = right.Access
		if had != 0 && old.Gateway == gateway && old.Epoch == had && seen <= had {
			out = old
			return b.index(volume, old.InitiatorID) >= 0, nil
		}
		out = p.next(old, gateway, binding, seen)
		if out.Epoch <= seen {
			return false, apierr.New(apierr.Invalid, "the path has epoch %d, which cannot be increased", seen)
		}
		b.put(out)
		return true, nil
	})
	if err != nil {
		return nil, 0, err
	}
	return out, access, nil
}

// admit returns a copy of the attachment of an initiator to a volume. It does not change the batch, so a new attachment
// has no epoch, and a new initiator has no id.
func (b *attachBatch) admit(volume layout.VolumeID, initiator string, binding uint64) (*Attachment, accessRight, error) {
	name := strings.ToLower(initiator)
	if name == "" || len(name) > iscsiname.Max {
		return nil, accessRight{}, apierr.New(apierr.Invalid, "an initiator name must be 1 to %d bytes long, not %d", iscsiname.Max, len(name))
	}
	right, err := b.p.cat.Access.right(volume, name, binding)
	if err != nil {
		return nil, accessRight{}, err
	}
	id := b.initiator(name)
	if old := b.get(volume, id); old != nil {
		a := *old
		a.Any = right.Any
		return &a, right, nil
	}
	if err := b.checkLimits(volume, name, right, id != 0); err != nil {
		return nil, accessRight{}, err
	}
	return &Attachment{Volume: volume, InitiatorID: id, Initiator: name, Any: right.Any}, right, nil
}

// next returns the successor of old, with an epoch above seen.
func (p *Attachments) next(old *Attachment, gateway, binding uint64, seen layout.Epoch) *Attachment {
	at := p.cat.o.Now()
	now := at.UnixMilli()
	a := *old
	a.Epoch = old.Epoch.Next(seen).AtLeast(p.cat.o.LeastEpoch)
	a.Gateway = gateway
	a.Binding = binding
	if old.Epoch == 0 {
		a.SinceUnixMs = now
		return &a
	}
	if old.Binding != 0 && old.Binding != binding { // another host has the name now
		a.SinceUnixMs = now
	}
	a.MovesUnixMs = old.recentMoves(at)
	if old.Gateway != gateway {
		a.SinceUnixMs = now
		a.MovesUnixMs = append(a.MovesUnixMs, now)
		if len(a.MovesUnixMs) > movesMax {
			a.MovesUnixMs = dropMove(a.MovesUnixMs)
		}
	}
	return &a
}

// Moving returns the attachments that have moved in more than many intervals of the last ten minutes, in no particular order.
func (p *Attachments) Moving(many int) []*Attachment {
	p.mu.RLock()
	defer p.mu.RUnlock()
	now := p.cat.o.Now()
	var out []*Attachment
	for _, m := range p.mu.attachments {
		for _, a := range m {
			if len(a.MovesUnixMs) > many && a.busyIntervals(now) > many {
				out = append(out, a)
			}
		}
	}
	return out
}
