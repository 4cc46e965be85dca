package scsi

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestTransportIDText: a name in a TransportID is stored and shown, so it has to be text.
func TestTransportIDText(t *testing.T) {
	for name, want := range map[string]bool{"iqn.2026-11.test:büro": true, "iqn.2026-11.test:b\xfcro": false, "iqn.2026-11.test:\u009b2J": false} {
		if _, _, ok := parseTransportID(appendTransportID(nil, reservation.Nexus{Initiator: name})); ok != want {
			t.Errorf("%q is valid: %v", name, ok)
		}
	}
}
