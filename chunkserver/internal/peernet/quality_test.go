package peernet

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestProbesBlameTheRightMachine: each of the other machines has two chunkservers. Their streams are older than the fault.
func TestProbesBlameTheRightMachine(t *testing.T) {
	for name, c := range map[string]struct {
		machines int
		faulty   []byte
		late     int
	}{
		"no fault":               {machines: 9},
		"one other machine":      {machines: 3, faulty: []byte{1}, late: 2},
		"the machine's own port": {machines: 9, faulty: []byte{1, 2, 3, 4, 5, 6, 7, 8, 9}, late: 18},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				addresses := map[layout.ChunkserverID]string{}
				for i := range 2 * c.machines {
					at := netip.MustParseAddrPort(fmt.Sprintf("10.0.0.%d:%d", 1+i/2, 7000+i%2))
					simnet.Current().NewNode(at.Addr().String(), at.Port())
					id := layout.ChunkserverID(2 + i)
					addresses[id] = start(t, id, 1, at.String()).addr
				}
				n := New(Config{Cluster: [16]byte{1}, Self: 1})
				defer n.Close()
				n.SetAddresses(addresses)
				for id := range addresses {
					n.Send(id, []multiraft.Message{heartbeat(1)})
				}
				time.Sleep(time.Second)

				simnet.Current().Impair(func(from, to *simnet.Node) bool {
					return from.IsTest() && slices.Contains(c.faulty, to.IP().As4()[3])
				}, simnet.RaisedMTU, 1)
				time.Sleep(time.Second)
				n.TestLinks()
				time.Sleep(3 * time.Second)
				late := 0
				for id := range addresses {
					if n.Quality(id) != linkquality.Good {
						late++
					}
				}
				if late != c.late {
					t.Errorf("%d links are late, want %d", late, c.late)
				}
			})
		})
	}
}
