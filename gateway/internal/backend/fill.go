package backend

import (
	"context"
	"sync"
)

// bufferSize is the length of a scratch buffer, in bytes.
const bufferSize = 1 << 20

// Buffers is a pool of scratch buffers for the operations on one logical unit. The zero value is ready to use.
type Buffers struct{ pool sync.Pool }

// get returns a buffer of bufferSize bytes. Return it with put.
func (b *Buffers) get() *[]byte {
	if p, _ := b.pool.Get().(*[]byte); p != nil {
		return p
	}
	p := make([]byte, bufferSize)
	return &p
}

func (b *Buffers) put(p *[]byte) { b.pool.Put(p) }

// Fill fills length bytes at off with copies of pattern, whose length divides Block.
func Fill(ctx context.Context, b Backend, buffers *Buffers, off, length int64, pattern []byte) error {
	if length == 0 {
		return nil
	}
	buf := buffers.get()
	defer buffers.put(buf)
	most := min(length, bufferSize)
	p := (*buf)[:most]
	for n := copy(p, pattern); n < len(p); {
		n += copy(p[n:], p[:n])
	}
	for length > 0 {
		n := min(length, most)
		if err := b.Write(ctx, p[:n], off); err != nil {
			return err
		}
		off += n
		length -= n
	}
	return nil
}

// Deallocate makes the range read as zeroes, whatever its alignment. It unmaps the whole Blocks in the range, and
// writes zeroes to the parts of blocks at its edges.
func Deallocate(ctx context.Context, b Backend, buffers *Buffers, off, length int64) error {
	const mask = Block - 1
	end := off + length
	first := (off + mask) &^ mask
	last := end &^ mask
	if first >= last {
		return Fill(ctx, b, buffers, off, length, Zeroes[:])
	}
	if err := Fill(ctx, b, buffers, off, first-off, Zeroes[:]); err != nil {
		return err
	}
	if err := b.Unmap(ctx, first, last-first); err != nil {
		return err
	}
	return Fill(ctx, b, buffers, last, end-last, Zeroes[:])
}

// Zeroes is a zeroed logical block of the largest size. It must not be modified.
var Zeroes [Block]byte
