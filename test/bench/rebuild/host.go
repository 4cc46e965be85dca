package main

import (
	"context"
	"math/rand/v2"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

const sector = host.Sector

// filled creates a volume, logs in to it, and writes all of it in order.
func (b *bench) filled(ctx context.Context, volume string, size uint64) (*initiator.Session, error) {
	c, s, err := host.NewVolume(ctx, b.admin, b.c.Portals[0], volume, size)
	b.clients = append(b.clients, c)
	if err != nil {
		return nil, err
	}
	p := hugeBuffer()
	return s, host.Each(4, int(size/mib), func(i int) error { return s.Write(ctx, uint64(i)*mib/sector, sector, p) })
}

// fragment overwrites every second block in random order.
func fragment(ctx context.Context, s *initiator.Session, blocks int) error {
	order := rand.Perm(blocks / 2)
	p := hugeBuffer()[:block]
	return host.Each(64, len(order), func(i int) error { return s.Write(ctx, uint64(2*order[i])*block/sector, sector, p) })
}
