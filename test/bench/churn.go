package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	// churnDepth is the queue depth at which a unit is aged.
	churnDepth = 32
	// smallBytesPerTrim is the amount of small writes between two trims. So the trims have a tenth of the bytes.
	smallBytesPerTrim = 9 * mib
)

// change is a write. With trim, its range is trimmed first.
type change struct {
	at, length int64
	trim       bool
}

// churn chooses the changes that age a unit: aligned random writes of 4 to 64 KiB, and trims of 1 MiB.
type churn struct {
	size int64
	rnd  *rand.Rand
	// bytes is the length of all changes so far, and small that of the small writes since the last trim.
	bytes, small int64
}

// newChurn has a random seed, so that a second run on the same unit does not repeat the first.
func newChurn(size int64) *churn {
	return &churn{size: size, rnd: rand.New(rand.NewPCG(rand.Uint64(), 0))}
}

func (c *churn) next() change {
	if c.small >= smallBytesPerTrim {
		c.small = 0
		c.bytes += mib
		return change{at: c.rnd.Int64N(c.size/mib) * mib, length: mib, trim: true}
	}
	length := int64(4*kib) << c.rnd.IntN(5)
	c.small += length
	c.bytes += length
	return change{at: c.rnd.Int64N(c.size/length) * length, length: length}
}

// applyUntil changes the unit at full speed, until all changes so far have this length.
func (c *churn) applyUntil(ctx context.Context, unit initiator.Config, length int64) error {
	s, lb, err := dial(ctx, unit, 0, c.size)
	if err != nil {
		return err
	}
	defer s.Close()
	changes := make(chan change)
	g, ctx := errgroup.WithContext(ctx)
	for i := range churnDepth {
		g.Go(func() error {
			buf := noise(mib, uint64(i))
			for ch := range changes {
				if err := ch.apply(ctx, s, lb, buf); err != nil {
					return err
				}
			}
			return nil
		})
	}
	g.Go(func() error {
		defer close(changes)
		for c.bytes < length {
			select {
			case changes <- c.next():
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	return g.Wait()
}

// apply sends the change to a unit with logical blocks of lb bytes. It takes the data from buf, which has 1 MiB.
func (c change) apply(ctx context.Context, s *initiator.Session, lb int, buf []byte) error {
	lba := uint64(c.at) / uint64(lb)
	if c.trim {
		if err := trim(ctx, s, lba, lb, c.length); err != nil {
			return fmt.Errorf("trim at byte %d: %w", c.at, err)
		}
	}
	buf = buf[:c.length]
	stamp(buf, c.at)
	if err := again(ctx, func() error { return s.Write(ctx, lba, lb, buf) }); err != nil {
		return fmt.Errorf("write at byte %d: %w", c.at, err)
	}
	return nil
}

// trim trims length bytes. tgt 1.0.85 reports an error for each trim that Ceph has carried out, so an error counts only if
// the data is still there.
func trim(ctx context.Context, s *initiator.Session, lba uint64, lb int, length int64) error {
	err := again(ctx, func() error { return s.Unmap(ctx, lba, uint32(length/int64(lb))) })
	if err == nil {
		return nil
	}
	data := make([]byte, length)
	if readErr := s.Read(ctx, lba, lb, data); readErr != nil {
		return errors.Join(err, readErr)
	}
	if !bytes.Contains(data, make([]byte, stampEvery)) { // other changes may have written the rest again
		return err
	}
	return nil
}
