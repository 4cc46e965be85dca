package metaclient

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// waitsMax limits a client's concurrent calls that wait for copysets. It is half of what a metaserver allows on one
// connection.
const waitsMax = 500

// waits reports whether a request waits for copysets. A timeout of such a call says nothing about the metaserver. Other
// calls, such as heartbeats, detect whether it hangs.
func waits(request any) bool {
	switch m := request.(type) {
	case *metav1.ReserveRequest:
		switch reservation.Action(m.GetAction()) { // reports of gateways
		case reservation.UnitReset, reservation.NexusLost:
			return false
		}
		return true
	case *metav1.ShowReservationsRequest:
		return m.GetInForce()
	}
	return false
}
