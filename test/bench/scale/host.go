package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	initiatorName = "iqn.2026-12.dev.ashlar:scale-host"
	writeFor      = 5 * time.Second
	blockBytes    = 4096
	// sessionsPerName is the number of sessions of one host in this run.
	sessionsPerName = 100
)

// host is a session that is ready for use.
type host struct{ *wire.Host }

// login opens session n of a host.
func login(ctx context.Context, portal, target string, n int) (*host, error) {
	h, err := harness.Login(ctx, portal, target, fmt.Sprintf("%s-%d", initiatorName, n/sessionsPerName), n)
	if err != nil {
		return nil, err
	}
	return &host{h}, nil
}

// write writes a block.
func (h *host) write(lba uint32) error {
	cdb := make([]byte, 10)
	cdb[0], cdb[8] = 0x2a, blockBytes/512
	binary.BigEndian.PutUint32(cdb[2:], lba)
	r, err := h.Do(cdb, 0, make([]byte, blockBytes))
	if err != nil {
		return err
	}
	return r.Err()
}

// discover counts the targets that discovery tells.
func discover(ctx context.Context, portal string) (int, error) {
	h, err := wire.Open(ctx, portal, wire.Login{Initiator: initiatorName})
	if err != nil {
		return 0, err
	}
	defer h.Close()
	itt := h.NextITT()
	targets := 0
	ask := wire.Text(wire.Final, itt, wire.Reserved, wire.Keys("SendTargets=All"))
	var text []byte
	for {
		if err := h.Request(ask); err != nil {
			return 0, err
		}
		r, err := h.Next()
		if err != nil {
			return 0, err
		}
		text = append(text, r.Data...)
		if r.Flags()&wire.Final != 0 {
			break
		}
		ask = wire.Text(wire.Final, itt, r.TTT(), nil)
	}
	for _, p := range wire.Pairs(text) {
		if strings.HasPrefix(p, "TargetName=") {
			targets++
		}
	}
	return targets, nil
}

// sessions makes the gateway have n sessions, and measures one of them.
func (b *bench) sessions(ctx context.Context, n int) error {
	more := make([]*host, max(n-len(b.hosts), 0))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(2 * atOnce)
	for i := range more {
		g.Go(func() (err error) {
			more[i], err = login(gctx, b.c.Portals[0], b.c.Target, len(b.hosts)+i)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	b.hosts = append(b.hosts, more...)
	var took []time.Duration
	for began := time.Now(); time.Since(began) < writeFor; {
		d, err := timed(func() error { return b.hosts[0].write(uint32(len(took)%1000) * 8) })
		if err != nil {
			return err
		}
		took = append(took, d)
	}
	slices.Sort(took)
	fmt.Printf("| %d | %v | %v | %s |\n", n, took[len(took)/2].Round(time.Microsecond), took[len(took)*99/100].Round(time.Microsecond), b.memory("gateway"))
	return nil
}
