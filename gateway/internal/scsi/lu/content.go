package lu

import "github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"

// Content tells the contents of a logical unit apart: a rollback replaces one by the next. Unit.Refusal and the access
// generation together keep a command that began before a rollback from changing the next content:
//
//  1. A rollback begins with a new access generation, and the copysets refuse older ones before it changes anything.
//  2. A gateway takes that generation only with the exports that have the new Content, and sets the Content first.
//  3. A command notes the Content when it begins. It compares that after it has read the generation that it is bound to.
type Content struct {
	// Rollbacks counts the rollbacks that have ended.
	Rollbacks uint64
	// Changing: a rollback is under way.
	Changing bool
}

// Content returns the present content.
func (u *Unit) Content() Content { return *u.content.Load() }

// Refusal returns the answer to a command that began with the content c, NoSense if it may go on.
func (u *Unit) Refusal(c Content) sense.Code {
	switch now := u.content.Load(); {
	case now.Changing:
		return sense.BecomingReady
	case now.Rollbacks != c.Rollbacks:
		return sense.AttentionMediumChanged
	}
	return sense.NoSense
}

// SetContent changes the content. After a rollback every nexus gets the unit attention 28/00, and the logical unit has the
// given capacity in bytes, which may be less than before. A new capacity is told as 2A/09.
func (u *Unit) SetContent(c Content, capacity int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c.Rollbacks != u.Content().Rollbacks {
		blocks := uint64(capacity) >> u.shift
		resized := u.blocks.Swap(blocks) != blocks
		for l := range u.mu.listeners { // before the content, so that a command that finds it finds these too
			if l.Attentions.Add(sense.AttentionMediumChanged); resized {
				l.Attentions.Add(sense.AttentionCapacityChanged)
			}
		}
	}
	u.content.Store(&c)
}
