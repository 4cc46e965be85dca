package heartbeat

import (
	"maps"
	"sync/atomic"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Invariant: a chunkserver knows and stores every address that a metaserver has had at one of its heartbeats. Those of its
// partners would not do: members may be replaced while it is off, and it may then have to start without a metaserver.

// addressList is one state of the addresses of all chunkservers. It is never modified.
type addressList struct {
	all map[layout.ChunkserverID]string
}

// addresses applies the changes in heartbeat responses to the list of addresses.
type addresses struct {
	// sum is the metaserver's checksum of the last list that current contains, or 0 to ask for the whole list. Run owns both.
	sum     uint64
	current *addressList
	stored  atomic.Pointer[addressList]
}

func (a *addresses) start(stored map[layout.ChunkserverID]string) {
	a.current = &addressList{stored}
	a.stored.Store(a.current)
}

// update applies a response, and reports whether the list has changed. Chunkservers that are not listed stay until the
// limit is exceeded, because restored metadata may lack some that still serve.
func (a *addresses) update(r *metav1.ChunkserverHeartbeatReply) bool {
	whole := a.sum == 0 || r.GetAddressesSum() == 0
	a.sum = r.GetAddressesSum()
	changes := map[layout.ChunkserverID]string{}
	for _, listed := range r.GetAddresses() {
		id, address := layout.ChunkserverID(listed.GetId()), listed.GetAddress()
		if address != "" && len(address) <= addressMax && address != a.current.all[id] {
			changes[id] = address
		}
	}
	tooLong := len(a.current.all) > layout.ChunkserversMax
	if len(changes) == 0 && !tooLong {
		return false
	}

	next := make(map[layout.ChunkserverID]string, len(a.current.all))
	maps.Copy(next, a.current.all)
	maps.Copy(next, changes)
	switch {
	case len(next) <= layout.ChunkserversMax:
	case whole:
		next = onlyListed(next, r.GetAddresses())
	default:
		a.sum = 0
	}
	a.current = &addressList{next}
	return true
}

func onlyListed(all map[layout.ChunkserverID]string, listed []*metav1.ChunkserverAddress) map[layout.ChunkserverID]string {
	kept := make(map[layout.ChunkserverID]string, len(listed))
	for _, l := range listed {
		if id := layout.ChunkserverID(l.GetId()); all[id] != "" {
			kept[id] = all[id]
		}
	}
	return kept
}

// unstored reports whether the current list has yet to be stored.
func (a *addresses) unstored() bool { return a.current != a.stored.Load() }

// persist stores a list, unless it is the stored one. Only one goroutine may call it.
func (a *addresses) persist(i *Identity, list *addressList) error {
	if list == a.stored.Load() {
		return nil
	}
	if err := i.update(func(r *record) { r.addresses = list.all }); err != nil {
		return err
	}
	a.stored.Store(list)
	return nil
}
