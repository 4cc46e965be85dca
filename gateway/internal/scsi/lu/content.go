package lu

import "github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"

// Content identifies the content of a logical unit, which each rollback replaces. Unit.CheckContent and the access
// generation together keep a command that started before a rollback from modifying the new content:
//
//  1. A rollback starts with a new access generation, and the copysets reject older ones before it changes anything.
//  2. A gateway adopts that generation only with the exports that have the new Content, and sets the Content first.
//  3. A command records the Content when it arrives, and compares it after reading the generation that it is bound to.
type Content struct {
	// Rollbacks counts the completed rollbacks.
	Rollbacks uint64
	// Changing is set while a rollback is in progress.
	Changing bool
}

// Content returns the current content.
func (u *Unit) Content() Content { return *u.content.Load() }

// CheckContent returns the sense code for a command that started with the content c, or NoSense if it may proceed.
func (u *Unit) CheckContent(c Content) sense.Code {
	switch now := u.content.Load(); {
	case now.Changing:
		return sense.BecomingReady
	case now.Rollbacks != c.Rollbacks:
		return sense.AttentionMediumChanged
	}
	return sense.NoSense
}

// SetContent changes the content. After a rollback, every nexus gets unit attention 28/00 and the logical unit has the
// given capacity in bytes, which may be smaller than before. A new capacity is reported as 2A/09.
func (u *Unit) SetContent(c Content, capacity int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c.Rollbacks != u.Content().Rollbacks {
		blocks := uint64(capacity) >> u.shift
		resized := u.blocks.Swap(blocks) != blocks
		for l := range u.mu.listeners { // before storing the content, so that a command that sees it sees these too
			l.Attentions.Add(sense.AttentionMediumChanged)
			if resized {
				l.Attentions.Add(sense.AttentionCapacityChanged)
			}
		}
	}
	u.content.Store(&c)
}
