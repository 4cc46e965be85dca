package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const (
	// pieceLen is what a filler writes at once, in bytes.
	pieceLen     = 256 << 10
	piecesPerMiB = mib / pieceLen
	// roomMax is the time in which there must be room again after a deletion.
	roomMax = 20 * time.Second
)

// isFull reports whether a write was refused with SPACE ALLOCATION FAILED WRITE PROTECT.
func isFull(err error) bool { return refusedWith(err, 0x07, 0x27, 0x07) }

// piece returns the data with the number n.
func piece(n uint32) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(n)+1), pieceLen/8)
}

// put writes piece n at a position, which counts pieces. It reports whether the piece has fitted.
func put(t *testing.T, c *load.Client, position, n uint32) bool {
	t.Helper()
	s := session(t, c)
	time.Sleep(4 * time.Millisecond) // about 60 MiB/s; a write itself takes no virtual time
	err := again(t, func(ctx context.Context) error { return s.Write(ctx, uint64(position)*pieceLen/512, 512, piece(n)) })
	if isFull(err) {
		return false
	}
	must(t, err)
	return true
}

// expectPiece checks the data at a position.
func expectPiece(t *testing.T, c *load.Client, position uint32, want []byte) {
	t.Helper()
	s := session(t, c)
	got := make([]byte, pieceLen)
	must(t, again(t, func(ctx context.Context) error { return s.Read(ctx, uint64(position)*pieceLen/512, 512, got) }))
	if !bytes.Equal(got, want) {
		t.Fatalf("position %d has %x…, want %x…", position, got[:8], want[:8])
	}
}

// fill writes size MiB from offset MiB on, with the pieces from first on. It reports whether all of them have fitted.
func fill(t *testing.T, c *load.Client, offset, size, first uint32) bool {
	t.Helper()
	for p := range size * piecesPerMiB {
		if !put(t, c, offset*piecesPerMiB+p, first+p) {
			return false
		}
	}
	return true
}

// filled checks what fill has written.
func filled(t *testing.T, c *load.Client, offset, size, first uint32) {
	t.Helper()
	for p := range size * piecesPerMiB {
		expectPiece(t, c, offset*piecesPerMiB+p, piece(first+p))
	}
}

// filler writes a volume from its start, with piece n at position n.
type filler struct {
	t      *testing.T
	client *load.Client
	// The pieces from first to next, which is excluded, are written. The others are zero.
	first, next uint32
}

// written returns the number of bytes that the volume holds.
func (f *filler) written() int64 { return int64(f.next-f.first) * pieceLen }

// write writes the next size MiB, or less if the disks are full.
func (f *filler) write(size uint32) (full bool) {
	f.t.Helper()
	for range size * piecesPerMiB {
		if !put(f.t, f.client, f.next, f.next) {
			return true
		}
		f.next++
	}
	return false
}

// fillUp writes until the disks are full.
func (f *filler) fillUp() {
	f.t.Helper()
	if !f.write(1024 - f.next/piecesPerMiB - 1) {
		f.t.Fatal("1 GiB is written, and the disks are not full")
	}
}

// insist writes the next size MiB within a time, and repeats the writes that are refused.
func (f *filler) insist(size uint32, limit time.Duration) {
	f.t.Helper()
	began := time.Now()
	for goal := f.next + size*piecesPerMiB; f.next < goal; {
		if put(f.t, f.client, f.next, f.next) {
			f.next++
		} else {
			time.Sleep(250 * time.Millisecond)
		}
		if time.Since(began) > limit {
			f.t.Fatalf("%d pieces could not be written within %v", goal-f.next, limit)
		}
	}
}

// unmap gives back the first size MiB.
func (f *filler) unmap(size uint32) {
	f.t.Helper()
	s := session(f.t, f.client)
	for at := range uint64(size) {
		must(f.t, again(f.t, func(ctx context.Context) error { return s.Unmap(ctx, at*mib/512, mib/512) }))
	}
	f.first = size * piecesPerMiB
}

// verify reads all pieces, and the next one, which may have been refused.
func (f *filler) verify() {
	f.t.Helper()
	zero := make([]byte, pieceLen)
	for p := range f.next + 1 {
		if p < f.first || p == f.next {
			expectPiece(f.t, f.client, p, zero)
		} else {
			expectPiece(f.t, f.client, p, piece(p))
		}
	}
}
