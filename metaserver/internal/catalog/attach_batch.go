package catalog

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// attachBatch is a view of the attachments with the changes of one transaction, which is not stored yet. Its user holds
// the Writer's turn.
type attachBatch struct {
	p *Attachments
	x *metastore.Tx
	// changed has the latest version of each attachment to store. etcd rejects a transaction that writes a key twice.
	changed []*Attachment
	// initiators are the names that have got an id.
	initiators []initiatorRecord
	// bound is the new bound of the early numbers, or 0 if the stored one is enough.
	bound uint64
}

// full reports whether another call might not fit in the transaction.
func (b *attachBatch) full() bool {
	const perCall = 2  // an attachment and an initiator
	const perBatch = 2 // the next free ids, and the bound of the early numbers
	return len(b.changed)+len(b.initiators)+perCall+perBatch > metastore.BatchMax
}

// initiator returns the id of a name, or 0 if it has none.
func (b *attachBatch) initiator(name string) layout.InitiatorID {
	if i := slices.IndexFunc(b.initiators, func(r initiatorRecord) bool { return r.Name == name }); i >= 0 {
		return b.initiators[i].ID
	}
	return b.p.mu.initiators[name]
}

// index returns the position of an attachment in changed, or -1.
func (b *attachBatch) index(volume layout.VolumeID, id layout.InitiatorID) int {
	return slices.IndexFunc(b.changed, func(a *Attachment) bool { return a.Volume == volume && a.InitiatorID == id })
}

// get returns an attachment, or nil if there is none.
func (b *attachBatch) get(volume layout.VolumeID, id layout.InitiatorID) *Attachment {
	if i := b.index(volume, id); i >= 0 {
		return b.changed[i]
	}
	return b.p.mu.attachments[volume][id]
}

// put adds an attachment. If its initiator has no id yet, put allocates one and sets it in a.
func (b *attachBatch) put(a *Attachment) {
	if a.InitiatorID == 0 {
		a.InitiatorID = b.p.cat.newInitiator(b.x)
		b.initiators = append(b.initiators, initiatorRecord{ID: a.InitiatorID, Name: a.Initiator})
	}
	if i := b.index(a.Volume, a.InitiatorID); i >= 0 {
		b.changed[i] = a
		return
	}
	b.changed = append(b.changed, a)
}

// added returns the attachments that the batch creates.
func (b *attachBatch) added() []*Attachment {
	return slices.DeleteFunc(slices.Clone(b.changed), func(a *Attachment) bool {
		return b.p.mu.attachments[a.Volume][a.InitiatorID] != nil
	})
}

// count returns the number of attachments of a volume.
func (b *attachBatch) count(volume layout.VolumeID) int {
	n := b.p.count(volume)
	for _, a := range b.changed {
		if a.Volume == volume && b.p.mu.attachments[volume][a.InitiatorID] == nil {
			n++
		}
	}
	return n
}

// anyAttached counts the initiators of a volume that were allowed only by a wildcard entry.
func (b *attachBatch) anyAttached(volume layout.VolumeID) int {
	n := b.p.anyAttached(volume)
	for _, a := range b.changed {
		if a.Volume != volume {
			continue
		}
		if old := b.p.mu.attachments[volume][a.InitiatorID]; old != nil && old.Any {
			n--
		}
		if a.Any {
			n++
		}
	}
	return n
}

// initiatorsOf counts the initiators that have an attachment to a volume with a prefix.
func (b *attachBatch) initiatorsOf(prefix string) int {
	seen := map[layout.InitiatorID]bool{}
	for v := range b.p.cat.withPrefix(prefix) {
		for id := range b.p.mu.attachments[v.ID] {
			seen[id] = true
		}
		for _, a := range b.changed {
			if a.Volume == v.ID {
				seen[a.InitiatorID] = true
			}
		}
	}
	return len(seen)
}

// finish adds the changes to the transaction.
func (b *attachBatch) finish() {
	p, x := b.p, b.x
	for _, r := range b.initiators {
		x.Put(initiatorTable, r.Name, r)
		x.Apply(func() { p.mu.initiators[r.Name] = r.ID })
	}
	for _, a := range b.changed {
		x.Put(attachmentTable, attachmentKey(a.Volume, a.InitiatorID), a)
		x.Apply(func() { p.setLocked(a) })
	}
	if b.bound != 0 {
		x.Put(numberTable, "early", numbersRecord{Bound: b.bound})
		x.Apply(func() { p.numbers.bound = b.bound })
	}
}
