package scrub

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// suspectsMax limits the reported blocks that wait to be checked. The next pass finds the others.
const suspectsMax = badMax

// Suspect has a block checked now, in the current content and in all versions of its volume, because a request or a raft
// snapshot has found it damaged. It does not block.
func (s *Scrubber) Suspect(e *blockstore.ChecksumError) {
	p := placeOf(e)
	if s.known(p) {
		return
	}
	select {
	case s.suspects <- p:
	default:
	}
}

// known reports whether a block is listed as damaged.
func (s *Scrubber) known(p Place) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.mu.st.Bad, func(f Finding) bool { return f.Place == p })
}

// checkSuspects checks the blocks that have been reported so far.
func (s *Scrubber) checkSuspects(ctx context.Context) {
	for n := len(s.suspects); n > 0 && !s.interrupted(ctx); n-- {
		s.check(ctx, <-s.suspects)
	}
}

// check repairs a suspect block, or lists it as damaged.
func (s *Scrubber) check(ctx context.Context, p Place) {
	content, err := s.disk.Copyset(p.Copyset)
	if err != nil || s.known(p) {
		return
	}
	for _, e := range damageAt(content, p) {
		if !s.known(placeOf(e)) {
			s.damaged(ctx, content, e, false)
		}
	}
}

// damageAt returns the damage at a place, in the current content and in all versions. An unreadable extent map is left to
// the next pass.
func damageAt(content Content, p Place) []*blockstore.ChecksumError {
	v, _ := content.Verify(p.chunk(), p.Block)
	all := v.Damaged
	oldest := blockstore.VersionLeafOf(&blockstore.ChecksumError{Chunk: p.chunk(), Block: p.Block, Version: 1})
	for at := oldest; at.Head() == oldest.Head(); {
		v, next, err := content.VerifyVersions(at)
		if err != nil {
			break
		}
		all = append(all, v.Damaged...)
		at = next
	}
	return slices.DeleteFunc(all, func(e *blockstore.ChecksumError) bool { return e.Chunk != p.chunk() || e.Block != p.Block })
}
