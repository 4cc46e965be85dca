package direct

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// backoffMin and backoffMax bound the pause before a read is retried.
	backoffMin, backoffMax = 20 * time.Millisecond, time.Second
	// goneAfter is how long a majority of replicas must lack a snapshot before it counts as deleted. They may be lagging.
	goneAfter = 3 * time.Second
)

// Snapshot implements volumeio.Snapshot.
type Snapshot struct {
	c        *Cluster
	version  replicas.Version
	copysets []layout.CopysetID
}

// Snapshot returns the snapshot v. It makes no calls.
func (c *Cluster) Snapshot(v *metav1.VolumeVersion) (*Snapshot, error) {
	m, err := mapOf(v)
	if err != nil {
		return nil, err
	}
	if v.GetVersion() == 0 {
		return nil, fmt.Errorf("%w: volume %d is not a snapshot", ErrInvalid, m.Volume)
	}
	return &Snapshot{c, replicas.Version{Cut: v.GetVersion(), Map: m}, m.Copysets()}, nil
}

// Size implements volumeio.Snapshot.
func (s *Snapshot) Size() int64 { return s.version.Map.Size }

// Read implements volumeio.Snapshot.
func (s *Snapshot) Read(ctx context.Context, offset int64, data []byte, crcs []uint32) error {
	b := replicas.Buffer{Offset: offset, Data: data, CRCs: crcs}
	if err := checkBuffer(s.version.Map, b); err != nil {
		return err
	}
	if err := s.c.retry(ctx, s.copysets, func() error { return s.c.replicas.Read(ctx, s.version, b) }); err != nil {
		return err
	}
	if inside := s.Size() - offset; inside < int64(len(data)) && len(data) > 0 { // after a metadata restore, the block may have more
		clear(data[inside:])
		crcs[len(crcs)-1] = layout.CRC(data[len(data)-layout.BlockSize:])
	}
	return nil
}

// Changes implements volumeio.Snapshot. from must be nil or a *Snapshot. The range may extend beyond the size.
func (s *Snapshot) Changes(ctx context.Context, from volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	base, ok := from.(*Snapshot)
	if from != nil && !ok || base != nil && base.version.Map.Volume != s.version.Map.Volume {
		return fmt.Errorf("%w: the snapshots belong to different volumes", ErrInvalid)
	}
	if offset < 0 || length < 0 || offset%layout.BlockSize != 0 {
		return fmt.Errorf("%w: %d bytes at offset %d", ErrInvalid, length, offset)
	}
	end := replicas.WholeBlocks(offset + min(length, s.Size()-offset))
	if base == nil {
		return s.diff(ctx, nil, offset, end, f)
	}
	if base.Size() == s.Size() {
		return s.diff(ctx, base, offset, end, f)
	}
	// The block in which the smaller snapshot ends may differ by its padding alone.
	smaller := min(base.Size(), s.Size())
	shared := smaller / layout.BlockSize * layout.BlockSize
	rest := replicas.WholeBlocks(smaller)
	if err := s.diff(ctx, base, offset, min(end, shared), f); err != nil {
		return err
	}
	if shared < rest && offset <= shared && shared < end {
		if err := s.block(ctx, shared, f); err != nil {
			return err
		}
	}
	return s.diff(ctx, nil, max(offset, rest), end, f)
}

// block calls f for the block at offset, whether it has data or not.
func (s *Snapshot) block(ctx context.Context, offset int64, f func(volumeio.Range) error) error {
	block := volumeio.Range{Offset: offset, Length: layout.BlockSize}
	if err := s.diff(ctx, nil, offset, offset+layout.BlockSize, func(r volumeio.Range) error { block = r; return nil }); err != nil {
		return err
	}
	return f(block)
}

// diff calls f for the changes between two offsets. base may be nil.
func (s *Snapshot) diff(ctx context.Context, base *Snapshot, offset, end int64, f func(volumeio.Range) error) error {
	var from replicas.Version
	copysets := s.copysets
	if base != nil {
		from = base.version
		copysets = slices.Compact(slices.Sorted(slices.Values(slices.Concat(copysets, base.copysets))))
	}
	stripe := replicas.StripeSize(s.version.Map)
	for at := offset / stripe * stripe; offset < end && at < min(end, s.Size()); {
		var changes []volumeio.Range
		var next int64
		err := s.c.retry(ctx, copysets, func() (err error) {
			changes, next, err = s.c.replicas.DiffUpTo(ctx, from, s.version, at, end)
			return err
		})
		if err != nil {
			return err
		}
		for _, r := range replicas.Within(changes, offset, end) {
			r.Length = replicas.WholeBlocks(r.Length)
			if err := f(r); err != nil {
				return err
			}
		}
		at = next
	}
	return nil
}

// retry calls read until the replicas serve it, with fresh routes after each failure.
func (c *Cluster) retry(ctx context.Context, copysets []layout.CopysetID, read func() error) error {
	var failing, missing time.Time
	pauses := backoff.ExponentialBackOff{InitialInterval: backoffMin, MaxInterval: backoffMax, Multiplier: 2}
	for age := routesStale; ; age = routesFresh {
		if err := c.locate(ctx, copysets, age); err != nil {
			return err
		}
		err := read()
		e, ok := errors.AsType[*replicas.UnavailableError](err)
		if !ok {
			return err
		}
		if failing.IsZero() {
			failing = time.Now()
		}
		switch {
		case e.Missing <= len(c.route(e.Copyset).voters)/2:
			missing = time.Time{}
		case missing.IsZero():
			missing = time.Now()
		case time.Since(missing) >= goneAfter:
			return fmt.Errorf("%w: copyset %d no longer has it", volumeio.ErrGone, e.Copyset)
		}
		if time.Since(failing) >= retryFor {
			return err
		}
		if wait.Sleep(ctx, pauses.NextBackOff()) != nil {
			return fmt.Errorf("%w (%w)", ctx.Err(), err)
		}
	}
}
