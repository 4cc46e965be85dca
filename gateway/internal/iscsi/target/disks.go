package target

import (
	"container/list"
	"fmt"
	"math"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// lostPortsMax bounds the initiator ports without a session whose disks are remembered.
const lostPortsMax = 4096

// diskTable remembers the disks of each initiator port until it logs out. An initiator that has lost its session logs in
// again with the same ISID, and continues to use its disks without a scan. Registry.mu guards the table.
type diskTable struct {
	ports map[nexusKey]*portDisks
	// lost has the *portDisks without a session, the oldest first.
	lost    list.List
	endings endings
}

// portDisks is an entry of a diskTable.
type portDisks struct {
	scsi.Disks
	key      nexusKey
	sessions int
	// lost is the entry's element of diskTable.lost, or nil.
	lost *list.Element
}

// acquire returns the entry for a new session.
func (t *diskTable) acquire(key nexusKey) *portDisks {
	p := t.ports[key]
	if p == nil {
		p = &portDisks{key: key}
		t.ports[key] = p
	}

	if p.lost != nil {
		t.lost.Remove(p.lost)
		p.lost = nil
	}
	p.sessions++
	return p
}

// release reverses acquire. The entry stays in the table, unless forget has removed it.
func (t *diskTable) release(p *portDisks) {
	p.sessions--
	if p.sessions > 0 || t.ports[p.key] != p {
		return
	}

	// Tools such as iscsi-ls never log out. But their session may have held back the logout of another one.
	if p.Used() || t.endings.has(p.key) {
		t.endings.add(p.key, false)
	}
	p.lost = t.lost.PushBack(p)
	for t.lost.Len() > lostPortsMax {
		oldest, _ := t.lost.Remove(t.lost.Front()).(*portDisks)
		delete(t.ports, oldest.key)
	}
}

// forget removes an acquired entry from the table, so that the port's next session starts without disks.
func (t *diskTable) forget(p *portDisks) {
	if t.ports[p.key] == p {
		delete(t.ports, p.key)
		t.endings.add(p.key, true)
	}
}

// state returns the entries for a handover.
func (t *diskTable) state() []*sessionstate.PortDisks {
	var all []*sessionstate.PortDisks
	for e := t.lost.Front(); e != nil; e = e.Next() {
		p, _ := e.Value.(*portDisks)
		all = append(all, p.state())
	}
	for _, p := range t.ports {
		if p.lost == nil {
			all = append(all, p.state())
		}
	}
	return all
}

func (p *portDisks) state() *sessionstate.PortDisks {
	state := &sessionstate.PortDisks{
		Initiator: p.key.initiator, Isid: p.key.isid[:], Target: p.key.target, PortalGroupTag: uint32(p.key.group),
		Naas: map[uint32][]byte{},
	}
	for lun, naa := range p.All() {
		state.Naas[uint32(lun)] = naa[:]
	}
	return state
}

// restore adds an entry of another process, as one without a session.
func (t *diskTable) restore(state *sessionstate.PortDisks) error {
	if len(state.GetIsid()) != len(pdu.ISID{}) {
		return fmt.Errorf("the disks of %q have an ISID of %d bytes", state.GetInitiator(), len(state.GetIsid()))
	}
	key := nexusKey{state.GetInitiator(), pdu.ISID(state.GetIsid()), state.GetTarget(), uint16(state.GetPortalGroupTag())}
	if t.ports[key] != nil {
		return fmt.Errorf("the disks of %q are listed twice", key.initiator)
	}

	p := &portDisks{key: key}
	p.Use() // the state does not say
	for lun, naa := range state.GetNaas() {
		if lun > math.MaxUint16 || len(naa) != 16 {
			return fmt.Errorf("disk %d of %q is invalid", lun, key.initiator)
		}
		p.Add(uint16(lun), [16]byte(naa))
	}
	t.ports[key] = p
	p.lost = t.lost.PushBack(p)
	return nil
}

// LoggedOut records that the initiator is closing the session, and has therefore removed its disks. Call it before the
// Logout Response is sent, because the next login can precede End.
func (s *Session) LoggedOut() {
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	if s.disks != nil {
		s.r.mu.disks.forget(s.disks)
	}
}

// RestoreDisks applies the part of another process's State that the restoration of the sessions needs.
func (r *Registry) RestoreDisks(state *sessionstate.Registry) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, port := range state.GetDisks() {
		err := r.mu.disks.restore(port)
		if err != nil {
			return err
		}
	}
	return nil
}
