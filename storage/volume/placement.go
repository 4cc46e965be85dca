package volume

import (
	"context"
	"errors"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A move replaces the copy of a volume with one in other copysets. A handle gets the new placement only after the old
// copy was sealed for good (package storage/cut), so no request can take effect there any more.
//
// Invariants:
//
//  1. A piece goes to the new copy only if it had no effect in the old one: all its requests were rejected, or the old
//     copy has responded with chunkwire.Sealed to a request that was sent after the placement had changed. An earlier
//     response proves nothing, because that seal may have been released.
//  2. The copysets of the new copy confirm the epoch again, even those that also stored the old one.
//  3. A sequence number is used once in a copyset, whichever copy it was for.
//  4. The numbers of the old copy take no space in the windows of the new one. Otherwise a piece could wait for a later
//     piece of its own operation.

// errReplaced means that a request is for the volume's old copy, and has had no effect. It never leaves the package.
var errReplaced = errors.New("volume: the volume has moved to other copysets")

// SetMap replaces the placement after a resize or a move. It ignores that of an earlier copy, which restored metadata
// may have.
func (h *Handle) SetMap(m *layout.Map) {
	h.mu.Lock()
	defer h.mu.Unlock()
	old := h.mu.placement.CopyID()
	if m.CopyID() < old {
		return
	}
	h.mu.placement = m
	if m.CopyID() == old {
		return
	}
	for id, c := range h.mu.claims {
		h.newClaimLocked(id, c.window.next)
	}
	h.mu.room.Broadcast()
}

// replacedLocked reports whether r is for an old copy.
func (h *Handle) replacedLocked(r *chunkwire.Request) bool {
	return r.Chunk.Volume != h.mu.placement.CopyID()
}

// checkCopyLocked returns errReplaced if r is for an old copy.
func (h *Handle) checkCopyLocked(r *chunkwire.Request) error {
	if h.replacedLocked(r) {
		return errReplaced
	}
	return nil
}

func (h *Handle) checkCopy(r *chunkwire.Request) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.checkCopyLocked(r)
}

// relocatable reports whether the piece concerns one chunk. The others concern a copyset, and end with the old copy.
func (p *piece) relocatable() bool {
	return p.request.Op != chunkwire.Raise && p.request.Op != chunkwire.FindChunks
}

// relocate addresses a piece that had no effect to the current copy. A move keeps the chunks and their offsets.
func (o *operation) relocate(ctx context.Context, p *piece) error {
	h := o.handle
	r := &p.request
	h.settlePiece(p)
	p.claim = nil
	r.Seq = 0
	h.mu.Lock()
	m := h.mu.placement
	h.mu.Unlock()
	copyset, ok := m.Copyset(r.Chunk.Index)
	if !ok {
		return ErrOutOfRange
	}
	r.Copyset = copyset
	r.Chunk.Volume = m.CopyID()
	if mutates(r.Op) {
		return o.take(ctx, r)
	}
	return nil
}
