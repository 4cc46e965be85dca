//go:build e2e

package faults

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// modelPieces is the size of a modelHost's volume, in pieces.
const modelPieces = 512 << 20 / e2e.PieceLen

// modelHost writes a volume in the background, and knows what each piece may hold. Unlike a load, it expects full disks
// and outages.
type modelHost struct {
	t   *testing.T
	c   *load.Client
	rnd *rand.Rand
	// allowed has the versions that each piece may hold now, and written all that were ever sent. Version 0 is zeroes.
	allowed, written [modelPieces][]uint32
	version          uint32
	// end is the number of pieces in use. It grows while filling is set.
	end           atomic.Int64
	filling, full atomic.Bool
	cancel        context.CancelFunc
	done          chan struct{}
}

func newModelHost(t *testing.T, c *load.Client, seed uint64) *modelHost {
	h := &modelHost{t: t, c: c, rnd: rand.New(rand.NewPCG(seed, 1))}
	for p := range h.allowed {
		h.allowed[p] = []uint32{0}
		h.written[p] = []uint32{0}
	}
	h.end.Store(modelPieces / 8)
	t.Cleanup(func() { h.stop(); c.Close() })
	return h
}

func pieceVersion(p int, version uint32) []byte {
	if version == 0 {
		return make([]byte, e2e.PieceLen)
	}
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(p)<<32|uint64(version)), e2e.PieceLen/8)
}

func (h *modelHost) start() {
	h.stop()
	ctx, cancel := context.WithCancel(context.Background())
	h.cancel = cancel
	h.done = make(chan struct{})
	go func() {
		defer close(h.done)
		for ctx.Err() == nil {
			if end := h.end.Load(); h.filling.Load() && end < modelPieces {
				h.end.Add(1)
				h.write(ctx, int(end))
			} else {
				h.write(ctx, h.rnd.IntN(int(end)))
				time.Sleep(20 * time.Millisecond)
			}
		}
	}()
}

func (h *modelHost) stop() {
	if h.cancel != nil {
		h.cancel()
		<-h.done
	}
}

// fill writes unused pieces until the disks or the volume are full, or the time is up, and returns which it was.
func (h *modelHost) fill(limit time.Duration) string {
	h.full.Store(false)
	h.filling.Store(true)
	defer h.filling.Store(false)
	for began := time.Now(); time.Since(began) < limit; time.Sleep(20 * time.Millisecond) {
		if h.full.Load() {
			return "the disks are full"
		}
		if h.end.Load() == modelPieces {
			return "the volume is full"
		}
	}
	return "the time is up"
}

// write writes a new version of a piece. A write that fails may still have taken effect, unless it was refused for lack of space.
func (h *modelHost) write(ctx context.Context, p int) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	s, err := h.c.Session(ctx)
	if err != nil {
		return
	}
	h.version++
	h.written[p] = append(h.written[p], h.version)
	lb := h.c.LogicalBlock()
	switch err := s.Write(ctx, uint64(p*(e2e.PieceLen/lb)), lb, pieceVersion(p, h.version)); {
	case err == nil:
		h.allowed[p] = []uint32{h.version}
	case e2e.IsFull(err):
		h.full.Store(true)
	default:
		h.allowed[p] = append(h.allowed[p], h.version)
		if !errors.As(err, new(*initiator.StatusError)) {
			h.c.Close() // the next login fences the write
		}
	}
}

// verify reads the whole volume while the host is stopped. After a salvage, a piece may hold any version that was ever
// written. With lost, reads may fail with MEDIUM ERROR, and those pieces are discarded.
func (h *modelHost) verify(salvaged, lost bool) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 5*time.Minute)
	defer cancel()
	h.c.Close()
	s, err := h.c.Session(ctx)
	e2e.Must(h.t, err)
	lb := h.c.LogicalBlock()
	got := make([]byte, e2e.PieceLen)
	older := 0
	discarded := 0
	for p := range modelPieces {
		lba := uint64(p * (e2e.PieceLen / lb))
		err := e2e.Retry(func() error { return s.Read(ctx, lba, lb, got) })
		if st := new(*initiator.StatusError); lost && errors.As(err, st) && (*st).Key == 0x03 {
			e2e.Must(h.t, e2e.Retry(func() error { return s.Unmap(ctx, lba, uint32(e2e.PieceLen/lb)) }))
			h.allowed[p] = []uint32{0}
			discarded++
			continue
		}
		e2e.Must(h.t, err)
		version := binary.BigEndian.Uint32(got[4:])
		current := slices.Contains(h.allowed[p], version)
		if !bytes.Equal(got, pieceVersion(p, version)) || !current && !(salvaged && slices.Contains(h.written[p], version)) {
			h.t.Fatalf("piece %d begins with %x, want one of the versions %v", p, got[:8], h.allowed[p])
		}
		h.allowed[p] = []uint32{version}
		if !current {
			older++
		}
	}
	h.t.Logf("verified after %d writes: %d pieces are older, %d were lost", h.version, older, discarded)
}
