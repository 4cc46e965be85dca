package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Attachments records which gateway owns the path of an initiator to a volume, and assigns each path its epoch.
//
//	table "initiator"   key NAME                  the id of an initiator name, while it has an attachment
//	table "attachment"  key VOLUME.INITIATOR      Attachment: the owner of the latest epoch, while the volume exists
//	table "number"      key "early"               upper bound of the early numbers that may have been issued (earlyNumbers)
//
// Ids are 16 hexadecimal digits.
//
// An attachment lives as long as its volume, because the volume's copysets keep a fence for each pair of volume and
// initiator. If the name got a new id, delayed requests under the old id would not be fenced. The number of attachments
// is therefore limited (attachment_limits.go).

// Tables of the store.
const (
	initiatorTable  = "initiator"
	attachmentTable = "attachment"
	numberTable     = "number"
)

// initiatorRecord holds the id of an initiator's name.
type initiatorRecord struct {
	ID   layout.InitiatorID `json:"id"`
	Name string             `json:"name"`
}

// Attachment records which gateway owns an initiator's path to a volume. An attachment whose epoch is 0 only keeps
// the initiator's id in use.
type Attachment struct {
	Volume      layout.VolumeID    `json:"volume"`
	InitiatorID layout.InitiatorID `json:"initiator_id"`
	Initiator   string             `json:"initiator"`
	Epoch       layout.Epoch       `json:"epoch"`
	Gateway     uint64             `json:"gateway"`
	// SinceUnixMs is when the gateway acquired the path. MovesUnixMs holds the times of moves between gateways, oldest
	// first.
	SinceUnixMs int64   `json:"since_unix_ms"`
	MovesUnixMs []int64 `json:"moves_unix_ms,omitempty"`
	// Any is true if only a wildcard entry allowed the initiator when the epoch was issued.
	Any bool `json:"any,omitempty"`
	// Binding is the number of the binding under which the epoch was issued. It is 0 if there was none, or if an earlier
	// release has stored the record. It only affects what administrators see.
	Binding uint64 `json:"binding,omitempty"`
}

func attachmentKey(v layout.VolumeID, i layout.InitiatorID) string {
	return fmt.Sprintf("%016x.%016x", uint64(v), uint64(i))
}

// accessRight is the right of an initiator to use a volume.
type accessRight struct {
	// Volume is the volume's name.
	Volume string
	Access layout.AccessGeneration
	// Any is true if only a wildcard entry allows the initiator.
	Any bool
}

// Attachments holds the attachments of all volumes. It is safe for concurrent use.
type Attachments struct {
	cat     *Catalog
	numbers earlyNumbers
	queue   attachQueue

	mu struct {
		*sync.RWMutex // the Writer's
		initiators    map[string]layout.InitiatorID
		attachments   map[layout.VolumeID]map[layout.InitiatorID]*Attachment
		// pairs is the total number of attachments, and attached the number per initiator.
		pairs    int
		attached map[layout.InitiatorID]int
	}
}

// openAttachments loads the attachments.
func openAttachments(ctx context.Context, cat *Catalog) (*Attachments, error) {
	p := &Attachments{cat: cat}
	p.queue.token = make(chan struct{}, 1)
	p.mu.RWMutex = &cat.w.RWMutex
	p.mu.initiators = map[string]layout.InitiatorID{}
	p.mu.attachments = map[layout.VolumeID]map[layout.InitiatorID]*Attachment{}
	p.mu.attached = map[layout.InitiatorID]int{}
	err := metastore.LoadAll(ctx, cat.o.Store, initiatorTable, func(_ string, v *initiatorRecord) error {
		p.mu.initiators[v.Name] = v.ID
		return nil
	})
	if err != nil {
		return nil, err
	}
	if err := p.loadNumbers(ctx); err != nil {
		return nil, err
	}
	err = metastore.LoadAll(ctx, cat.o.Store, attachmentTable, func(_ string, v *Attachment) error {
		p.setLocked(v)
		return nil
	})
	// No copyset uses an id without attachments, so its name may get a new one.
	maps.DeleteFunc(p.mu.initiators, func(_ string, id layout.InitiatorID) bool { return p.mu.attached[id] == 0 })
	return p, err
}

func (p *Attachments) setLocked(a *Attachment) {
	m := p.mu.attachments[a.Volume]
	if m == nil {
		m = map[layout.InitiatorID]*Attachment{}
		p.mu.attachments[a.Volume] = m
	}
	if m[a.InitiatorID] == nil {
		p.mu.attached[a.InitiatorID]++
		p.mu.pairs++
	}
	m[a.InitiatorID] = a
}

// forget adds the removal of a volume's attachments to x. If x would exceed most changes, it removes only some and
// returns true. No copyset accepts requests for the volume any longer, so its fences are not needed. Initiators without
// another attachment are removed too.
func (p *Attachments) forget(x *metastore.Tx, volume layout.VolumeID, most int) (more bool) {
	for id, a := range p.mu.attachments[volume] {
		if x.Len()+2 > most {
			return true
		}
		x.Delete(attachmentTable, attachmentKey(volume, id))
		if p.mu.attached[id] == 1 {
			x.Delete(initiatorTable, a.Initiator)
		}
		x.Apply(func() { p.forgetLocked(a) })
	}
	x.Apply(func() { delete(p.mu.attachments, volume) })
	return false
}

// forgetLocked removes an attachment, and the initiator's id if this was its last attachment. If the name is used
// again, it gets a fresh id.
func (p *Attachments) forgetLocked(a *Attachment) {
	delete(p.mu.attachments[a.Volume], a.InitiatorID)
	p.mu.pairs--
	p.mu.attached[a.InitiatorID]--
	if p.mu.attached[a.InitiatorID] == 0 {
		delete(p.mu.attached, a.InitiatorID)
		delete(p.mu.initiators, a.Initiator)
	}
}

// count returns the number of attachments of a volume. The caller holds the Writer's turn or lock.
func (p *Attachments) count(volume layout.VolumeID) int { return len(p.mu.attachments[volume]) }

// InUse reports whether any host has ever used one of the volumes of a target, since the last metadata restore.
func (p *Attachments) InUse(t *TargetRecord) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return slices.ContainsFunc(t.LUNs, func(l LUN) bool { return p.count(l.Volume) > 0 })
}

// Of returns the attachments of a volume that have an epoch, and whose hosts still have access. They are sorted by
// initiator name. The caller must not modify them.
func (p *Attachments) Of(volume layout.VolumeID) []*Attachment {
	p.mu.RLock()
	defer p.mu.RUnlock()
	targets := p.cat.Targets.mapping(volume)
	list := slices.DeleteFunc(slices.Collect(maps.Values(p.mu.attachments[volume])), func(a *Attachment) bool {
		return a.Epoch == 0 || !slices.ContainsFunc(targets, a.allowedBy)
	})
	slices.SortFunc(list, func(a, b *Attachment) int { return cmp.Compare(a.Initiator, b.Initiator) })
	return list
}

// allowedBy reports whether a target still allows the host that has made the attachment. Its initiator name may have
// passed to another host.
func (a *Attachment) allowedBy(t *TargetRecord) bool {
	if i, found := t.search(a.Initiator); found && t.Grants[i].passesOn() && a.Binding != 0 {
		return t.Grants[i].Binding.Number == a.Binding
	}
	return t.admits(a.Initiator)
}
