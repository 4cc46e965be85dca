package console

import (
	"net"
	"net/http"
	"sync"
)

// A connection carries one request at a time, so these also limit the requests that wait. The limit for an address is high,
// because a proxy or a driver may be behind it.
const connectionsMax, connectionsPerAddressMax = 4096, 512

// connections closes new connections that exceed a limit.
type connections struct {
	totalMax, perAddressMax int

	mu sync.Mutex
	// addresses has the address of each admitted connection, and counts the number of them for each address.
	addresses map[net.Conn]string
	counts    map[string]int
}

func newConnections(totalMax, perAddressMax int) *connections {
	return &connections{totalMax: totalMax, perAddressMax: perAddressMax, addresses: map[net.Conn]string{}, counts: map[string]int{}}
}

// track is a ConnState of http.Server.
func (cs *connections) track(c net.Conn, state http.ConnState) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	address, admitted := cs.addresses[c]
	switch {
	case state == http.StateNew:
		address, _, _ = net.SplitHostPort(c.RemoteAddr().String()) // a TCP address always has a port
		if len(cs.addresses) >= cs.totalMax || cs.counts[address] >= cs.perAddressMax {
			_ = c.Close() // nothing has been sent
			return
		}
		cs.addresses[c] = address
		cs.counts[address]++
	case state == http.StateClosed && admitted:
		delete(cs.addresses, c)
		cs.counts[address]--
		if cs.counts[address] == 0 {
			delete(cs.counts, address)
		}
	}
}
