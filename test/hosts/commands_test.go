//go:build e2e

package hosts

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// refusedWith tells whether a command ended with a sense code.
func refusedWith(err error, key, asc, ascq byte) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Key == key && s.ASC == asc && s.ASCQ == ascq
}

// TestCommands sends what no disk tool sends to a whole cluster: mode pages that change, log pages that follow the
// allocation, ORWRITE and WRITE ATOMIC.
func TestCommands(t *testing.T) {
	e2e.SkipForeign(t)
	u := newUnit(t, "64MiB")
	s, _, err := e2e.Login(t, u.Portal, u.Target, "iqn.2026-11.dev.ashlar.test:one", 0)
	e2e.Must(t, err)
	defer s.Close()
	other, _, err := e2e.Login(t, u.Portal, u.Target, "iqn.2026-11.dev.ashlar.test:two", 0)
	e2e.Must(t, err)
	defer other.Close()
	t.Run("mode", func(t *testing.T) { modeChanges(t, s, other) })
	t.Run("write", func(t *testing.T) { mergesAndAtoms(t, s) })
	t.Run("space", func(t *testing.T) { spaceFollows(t, s) })
}

// modeChanges sets and clears SWP from one host; the other one is told, and neither can write meanwhile.
func modeChanges(t *testing.T, s, other *initiator.Session) {
	control := func(swp byte) []byte {
		return []byte{0, 0, 0, 0, 0x0A, 0x0A, 0x20, 0x10, swp, 0, 0, 0, 0xFF, 0xFF, 0, 0}
	}
	_, err := e2e.Command(t, s, 0, control(0x08), 0x15, 0x10, 0, 0, 16)
	e2e.Must(t, err)
	if _, err := e2e.Command(t, other, 0, nil, 0x00); !refusedWith(err, 0x06, 0x2A, 0x01) {
		t.Errorf("the other host is told %v, want 06/2A/01", err)
	}
	for _, host := range []*initiator.Session{s, other} {
		if err := host.Write(t.Context(), 0, 512, make([]byte, 512)); !refusedWith(err, 0x07, 0x27, 0x02) {
			t.Errorf("a write ends with %v, want 07/27/02", err)
		}
	}
	if p, err := e2e.Command(t, s, 255, nil, 0x1A, 0x08, 0x0A, 0, 255); err != nil || p[2]&0x80 == 0 {
		t.Errorf("WP is not set: % X, %v", p, err)
	}
	_, err = e2e.Command(t, s, 0, control(0), 0x15, 0x10, 0, 0, 16)
	e2e.Must(t, err)
	e2e.Must(t, other.Ready(t.Context()))
	e2e.Must(t, other.Write(t.Context(), 0, 512, make([]byte, 512)))
}

// mergesAndAtoms sets bits with ORWRITE and writes one atomic unit; what goes beyond the unit is refused.
func mergesAndAtoms(t *testing.T, s *initiator.Session) {
	e2e.Must(t, s.Write(t.Context(), 0, 512, bytes.Repeat([]byte{0x0F}, 16384)))
	_, err := e2e.Command(t, s, 0, bytes.Repeat([]byte{0x50}, 8192), 0x8B, 0, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 16)
	e2e.Must(t, err)
	got := make([]byte, 16384)
	e2e.Must(t, s.Read(t.Context(), 0, 512, got))
	want := bytes.Repeat([]byte{0x0F}, 16384)
	copy(want[3*512:], bytes.Repeat([]byte{0x5F}, 8192))
	if !bytes.Equal(got, want) {
		t.Error("ORWRITE left other bytes")
	}
	limits, err := e2e.Command(t, s, 64, nil, 0x12, 1, 0xB0, 0, 64)
	e2e.Must(t, err)
	unit := binary.BigEndian.Uint32(limits[44:])
	if unit == 0 || unit != binary.BigEndian.Uint32(limits[48:]) {
		t.Fatalf("atomic unit of % X", limits[44:])
	}
	atomic := []byte{0x9C, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, byte(unit >> 8), byte(unit)}
	_, err = e2e.Command(t, s, 0, make([]byte, unit*512), atomic...)
	e2e.Must(t, err)
	atomic[9] = 1
	if _, err := e2e.Command(t, s, 0, make([]byte, unit*512), atomic...); !refusedWith(err, 0x05, 0x24, 0) {
		t.Errorf("an atomic write that is not aligned: %v", err)
	}
}

// spaceFollows: LOG SENSE 0Ch tells more resources used after a write, within the time between two questions.
func spaceFollows(t *testing.T, s *initiator.Session) {
	e2e.Must(t, s.Write(t.Context(), 65536, 512, make([]byte, 4<<20)))
	for range 60 {
		p, err := e2e.Command(t, s, 252, nil, 0x4D, 0, 0x40|0x0C, 0, 0, 0, 0, 0, 252)
		e2e.Must(t, err)
		if len(p) == 28 && binary.BigEndian.Uint32(p[20:]) > 0 && binary.BigEndian.Uint32(p[8:]) > 0 {
			return
		}
		time.Sleep(500 * time.Millisecond)
	}
	t.Error("LOG SENSE 0Ch never tells what is used")
}
