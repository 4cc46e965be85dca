package scsi

import (
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestSanitizeIsNotOffered: it would leave the old data on the disks.
func TestSanitizeIsNotOffered(t *testing.T) {
	r := newRig(t, testConfig(64, 512))
	for _, action := range []string{"01", "02", "82", "03", "1F"} {
		r.sense(sense.InvalidOperationCode, "48 "+action+" 0000000000 0000 00")
	}
}

// TestUnfinishedSanitize: a host that polls for the end of the previous release's SANITIZE learns that it has failed.
func TestUnfinishedSanitize(t *testing.T) {
	const requestSense, read = "03 00 0000 FF 00", "28 00 00000000 00 0001 00"
	r := newRig(t, testConfig(64, 512))
	state := &reservation.State{}
	set := func(z *reservation.Sanitize) {
		state = state.WithSanitize(z)
		r.unit.SetReservations(&backend.Reservations{Access: state.Version, State: state})
	}

	set(&reservation.Sanitize{Size: 512})
	r.sense(sense.SanitizeInProgress, cdbTestUnitReady)

	set(&reservation.Sanitize{Size: 512, Failed: true})
	r.sense(sense.SanitizeFailed, cdbTestUnitReady)
	r.sense(sense.SanitizeFailed, read)
	wantBytes(t, r.good(requestSense), "70 00 03 00000000 0A 00000000 3103 00 000000")
	r.good("12 00 00 00FF 00") // INQUIRY

	set(nil)
	r.good(cdbTestUnitReady)
	r.good(read)
}
