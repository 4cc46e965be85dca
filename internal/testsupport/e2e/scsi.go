package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// Service actions of PERSISTENT RESERVE OUT, and the type that the tests use.
const (
	PRRegister        = 0
	PRReserve         = 1
	PRPreemptAndAbort = 5

	PRRegistrantsOnly = 5 // write exclusive, registrants only
)

// ReserveOut sends PERSISTENT RESERVE OUT (SPC-4 6.16). A unit attention is taken and the command sent again.
func ReserveOut(ctx context.Context, s *initiator.Session, action, typ byte, key, service uint64) error {
	for {
		c := &initiator.Command{Out: make([]byte, 24)}
		c.CDB[0], c.CDB[1], c.CDB[2], c.CDB[8] = 0x5F, action, typ, 24
		binary.BigEndian.PutUint64(c.Out, key)
		binary.BigEndian.PutUint64(c.Out[8:], service)
		if _, err := s.Do(ctx, c); err == nil || !initiator.Retryable(err) {
			return err
		}
	}
}

// ReservationKeys are those that READ KEYS shows.
func ReservationKeys(ctx context.Context, t *testing.T, s *initiator.Session) []uint64 {
	t.Helper()
	c := &initiator.Command{In: make([]byte, 1024)}
	c.CDB[0], c.CDB[7] = 0x5E, 4
	if _, err := s.Do(ctx, c); err != nil {
		t.Fatal(err)
	}
	var out []uint64
	for at := 8; at < 8+int(binary.BigEndian.Uint32(c.In[4:])); at += 8 {
		out = append(out, binary.BigEndian.Uint64(c.In[at:]))
	}
	return out
}

// Conflicted reports whether a command ended with RESERVATION CONFLICT.
func Conflicted(err error) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Status == initiator.StatusReservationConflict
}

// Asymmetric access states.
const (
	Optimized    = 0
	NonOptimized = 1
	Unavailable  = 3
)

// AccessStates reads REPORT TARGET PORT GROUPS with the extended header: the state of each group, in the order of their tags,
// each with one port.
func AccessStates(ctx context.Context, t *testing.T, s *initiator.Session) []byte {
	t.Helper()
	c := &initiator.Command{CDB: [16]byte{0xA3, 0x2A}, In: make([]byte, 256)}
	binary.BigEndian.PutUint32(c.CDB[6:], 256)
	residual, err := s.Do(ctx, c)
	Must(t, err)
	d := c.In[:256-residual]
	if len(d) < 8 || int(binary.BigEndian.Uint32(d)) != len(d)-4 || d[4] != 0x10 || (len(d)-8)%12 != 0 {
		t.Fatalf("% X", d)
	}
	var states []byte
	for g := d[8:]; len(g) > 0; g = g[12:] {
		if n := uint16(len(states) + 1); binary.BigEndian.Uint16(g[2:]) != n || g[7] != 1 || binary.BigEndian.Uint16(g[10:]) != n {
			t.Fatalf("group %d: % X", n, g[:12])
		}
		states = append(states, g[0])
	}
	return states
}

// IsFull reports whether a write was refused with SPACE ALLOCATION FAILED WRITE PROTECT.
func IsFull(err error) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Key == 0x07 && s.ASC == 0x27 && s.ASCQ == 0x07
}

// Retry runs a command, up to a thousand times if it ends with a unit attention, of which one tells that space is short
// (SBC-3 4.7.3.8.2), or because the target is busy.
func Retry(command func() error) error {
	err := command()
	for n := 0; n < 1000 && initiator.Retryable(err); n++ {
		time.Sleep(time.Millisecond)
		err = command()
	}
	return err
}

// Command sends one command and returns its data-in, at most n bytes.
func Command(t *testing.T, s *initiator.Session, n int, out []byte, cdb ...byte) ([]byte, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), ToolMax)
	defer cancel()
	c := &initiator.Command{Out: out}
	if n > 0 {
		c.In = make([]byte, n)
	}
	copy(c.CDB[:], cdb)
	rest, err := s.Do(ctx, c)
	return c.In[:max(n-rest, 0)], err
}

// ReserveCommand returns the CDB and the parameters of a PERSISTENT RESERVE OUT for a write exclusive reservation.
func ReserveCommand(action byte, key, service uint64) (cdb, out []byte) {
	out = make([]byte, 24)
	binary.BigEndian.PutUint64(out, key)
	binary.BigEndian.PutUint64(out[8:], service)
	return []byte{0x5F, action, 1, 0, 0, 0, 0, 0, 24, 0}, out
}
