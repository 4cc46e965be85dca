package selftest

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// reservationChecks check reservations between two hosts.
func reservationChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"pr in": {
			Area: "PR", Title: "READ KEYS, READ RESERVATION, REPORT CAPABILITIES", Want: "GOOD",
			Advice: "Clusters need persistent reservations.", Run: reserveIn,
		},
		"pr cluster": {
			Area: "PR", Title: "register, reserve (type 5), conflict, preempt, clear, with two hosts", Want: "as cluster validation requires",
			Advice: "A failover cluster does not accept the disk.", Writes: true, Run: reserveCluster,
		},
		"pr paths": {
			Area: "PR", Title: "registration of two paths of one host", Want: "both keys are listed; both paths write under the reservation",
			Advice: "Multipath software registers every path of the host.", Writes: true, Run: reservePaths,
		},
		"pr reset": {
			Area: "PR", Title: "reservation after LOGICAL UNIT RESET", Want: "still held", Advice: "A reset must not free another host's disk.",
			Writes: true, Run: reserveReset,
		},
		"pr types": {
			Area: "PR", Title: "all types", Want: "types 1, 3, 5, 6, 7 and 8 can be reserved and released",
			Advice: "Clusters of virtual machines use type 7, others type 5.", Writes: true, Run: reserveTypes,
		},
		"reserve 6": {
			Area: "PR", Title: "RESERVE(6) and RELEASE(6)", Want: "other hosts get RESERVATION CONFLICT until the release",
			Advice: "Some versions of ESXi format a datastore with it.", Writes: true, Run: reserve6,
		},
	}
}

// Keys of the reservations of a run.
const (
	keyA = 0xa511a4a511a40001
	keyB = 0xa511a4a511a40002
)

// Service actions of PERSISTENT RESERVE OUT (SPC-4 6.14.2).
const (
	prRegister = 0
	prReserve  = 1
	prRelease  = 2
	prClear    = 3
	prPreempt  = 4
	prIgnore   = 6
)

// prOut sends PERSISTENT RESERVE OUT. A RESERVATION CONFLICT is an error too.
func prOut(h *wire.Host, action, kind byte, key, next uint64) error {
	out := make([]byte, 24)
	binary.BigEndian.PutUint64(out, key)
	binary.BigEndian.PutUint64(out[8:], next)
	return retryUnitAttention(h, []byte{0x5f, action, kind, 0, 0, 0, 0, 0, 24, 0}, out)
}

// retryUnitAttention runs a command and retries it after each unit attention.
func retryUnitAttention(h *wire.Host, cdb, out []byte) error {
	var err error
	for range 8 {
		err = runOn(h, cdb, out)
		var s *wire.StatusError
		if !errors.As(err, &s) || s.Sense.Key != 6 {
			return err
		}
	}
	return err
}

// prIn returns the data of PERSISTENT RESERVE IN.
func prIn(h *wire.Host, action byte) ([]byte, error) {
	if err := h.Ready(); err != nil && !isConflict(err) {
		return nil, err
	}
	b, err := dataOf(h, []byte{0x5e, action, 0, 0, 0, 0, 0, 0x10, 0, 0}, 4096)
	if err == nil && len(b) < 8 {
		err = fmt.Errorf("%d bytes", len(b))
	}
	return b, err
}

// isConflict reports whether a command ended with RESERVATION CONFLICT.
func isConflict(err error) bool {
	var s *wire.StatusError
	return errors.As(err, &s) && s.Status == wire.ReservationConflict
}

// keysOf lists the registered keys.
func keysOf(h *wire.Host) ([]uint64, error) {
	b, err := prIn(h, 0)
	if err != nil {
		return nil, err
	}
	var out []uint64
	for b = b[8:]; len(b) >= 8; b = b[8:] {
		out = append(out, binary.BigEndian.Uint64(b))
	}
	return out, nil
}

func reserveIn(p *Probe) (string, error) {
	keys, err := keysOf(p.Host)
	if err != nil {
		return "", mustSupport("READ KEYS", err)
	}
	held, err := prIn(p.Host, 1)
	if err != nil {
		return "", mustSupport("READ RESERVATION", err)
	}
	found := fmt.Sprintf("%d keys, reserved: %v", len(keys), len(held) > 8)
	b, err := prIn(p.Host, 2)
	if err != nil {
		return "", mustSupport("REPORT CAPABILITIES", err)
	}
	if b[3]&0x80 != 0 {
		found += fmt.Sprintf(", type mask %02x%02x", b[4], b[5])
	}
	return found, nil
}

// clearReservations removes the reservations of a run.
func clearReservations(hs ...*wire.Host) {
	for i, h := range hs {
		for _, key := range []uint64{keyA, keyB} {
			_ = prOut(h, prClear, 0, key, 0) // has no effect without a registration
		}
		_ = hs[i].Ready()
	}
}

// twoHosts returns sessions of this host and of another one. If no other host may log in, the second is another session
// with the same initiator name.
func twoHosts(p *Probe) (*wire.Host, *wire.Host, error) {
	other, err := p.OpenOther()
	if err != nil {
		other, err = p.Open()
	}
	return p.Host, other, err
}

// blockWrite writes one block of the allowed range.
func blockWrite(p *Probe, h *wire.Host) error {
	return retryUnitAttention(h, RW16(opWrite16, 0, p.At(0), 1), filledBytes(p.BlockLen, 0x42))
}

// stepper runs steps until one fails.
type stepper struct{ err error }

func (s *stepper) do(what string, f func() error) {
	if s.err == nil {
		if err := f(); err != nil {
			s.err = fmt.Errorf("%s: %w", what, err)
		}
	}
}

// conflicts runs a step that must end with RESERVATION CONFLICT.
func (s *stepper) conflicts(what string, f func() error) {
	s.do(what, func() error {
		if err := f(); !isConflict(err) {
			return fmt.Errorf("%w instead of RESERVATION CONFLICT", orGood(err))
		}
		return nil
	})
}

func reserveCluster(p *Probe) (string, error) {
	a, b, err := twoHosts(p)
	if err != nil {
		return "", err
	}
	defer clearReservations(a, b)
	const kind = 5 // write exclusive, registrants only
	var s stepper
	s.do("register", func() error { return mustSupport("PERSISTENT RESERVE OUT", prOut(a, prIgnore, 0, 0, keyA)) })
	s.do("reserve", func() error { return prOut(a, prReserve, kind, keyA, 0) })
	s.do("write by the owner", func() error { return blockWrite(p, a) })
	s.conflicts("write by an unregistered host", func() error { return blockWrite(p, b) })
	s.do("read by an unregistered host", func() error {
		_, err := dataOf(b, RW16(opRead16, 0, p.At(0), 1), p.BlockLen)
		return err
	})
	s.conflicts("reserve without registration", func() error { return prOut(b, prReserve, kind, keyB, 0) })
	s.do("registration of the second host", func() error { return prOut(b, prRegister, 0, 0, keyB) })
	s.do("write by a registered host", func() error { return blockWrite(p, b) })
	s.conflicts("second reservation", func() error { return prOut(b, prReserve, kind, keyB, 0) })
	s.do("preempt", func() error { return prOut(b, prPreempt, kind, keyB, keyA) })
	s.conflicts("write by the preempted host", func() error { return blockWrite(p, a) })
	s.do("read reservation", func() error { return heldBy(b, keyB, kind) })
	s.do("release", func() error { return prOut(b, prRelease, kind, keyB, 0) })
	s.do("write after the release", func() error { return blockWrite(p, a) })
	s.do("clear", func() error { return prOut(b, prClear, 0, keyB, 0) })
	s.do("keys after the clear", func() error {
		if keys, err := keysOf(a); err != nil || len(keys) != 0 {
			return fmt.Errorf("%d keys: %w", len(keys), orGood(err))
		}
		return nil
	})
	return "as expected", s.err
}

// heldBy checks that there is a reservation with a key and a type.
func heldBy(h *wire.Host, key uint64, kind byte) error {
	b, err := prIn(h, 1)
	if err != nil {
		return err
	}
	if len(b) < 24 || binary.BigEndian.Uint64(b[8:]) != key || b[21] != kind {
		return fmt.Errorf("the reservation is % x", b[8:])
	}
	return nil
}

func reservePaths(p *Probe) (string, error) {
	h, err := p.Open()
	if err != nil {
		return "", err
	}
	defer clearReservations(p.Host, h)
	var s stepper
	s.do("first path", func() error { return mustSupport("PERSISTENT RESERVE OUT", prOut(p.Host, prIgnore, 0, 0, keyA)) })
	s.do("second path", func() error { return prOut(h, prIgnore, 0, 0, keyA) })
	s.do("keys", func() error {
		keys, err := keysOf(h)
		n := 0
		for _, k := range keys {
			if k == keyA {
				n++
			}
		}
		if err == nil && n != 2 {
			err = fmt.Errorf("the key is listed %d times", n)
		}
		return err
	})
	s.do("reserve", func() error { return prOut(p.Host, prReserve, 5, keyA, 0) })
	s.do("write over the first path", func() error { return blockWrite(p, p.Host) })
	s.do("write over the second path", func() error { return blockWrite(p, h) })
	s.do("unregister the second path", func() error { return prOut(h, prRegister, 0, keyA, 0) })
	s.do("reservation remains", func() error { return heldBy(p.Host, keyA, 5) })
	return "both paths", s.err
}

func reserveReset(p *Probe) (string, error) {
	a, b, err := twoHosts(p)
	if err != nil {
		return "", err
	}
	defer clearReservations(a, b)
	var s stepper
	s.do("register", func() error { return mustSupport("PERSISTENT RESERVE OUT", prOut(a, prIgnore, 0, 0, keyA)) })
	s.do("reserve", func() error { return prOut(a, prReserve, 5, keyA, 0) })
	s.do("reset by the other host", func() error {
		answer, err := taskManagement(b, wire.LogicalUnitReset, wire.Reserved, 0)
		if err == nil && answer != wire.TMFComplete {
			err = fmt.Errorf("response %d", answer)
		}
		return err
	})
	s.do("reservation", func() error { return heldBy(a, keyA, 5) })
	s.conflicts("write by the other host", func() error { return blockWrite(p, b) })
	return "still held", s.err
}

func reserveTypes(p *Probe) (string, error) {
	defer clearReservations(p.Host)
	var s stepper
	s.do("register", func() error { return mustSupport("PERSISTENT RESERVE OUT", prOut(p.Host, prIgnore, 0, 0, keyA)) })
	for _, kind := range []byte{1, 3, 5, 6, 7, 8} {
		s.do(fmt.Sprintf("reserve, type %d", kind), func() error { return prOut(p.Host, prReserve, kind, keyA, 0) })
		s.do(fmt.Sprintf("write under type %d", kind), func() error { return blockWrite(p, p.Host) })
		s.do(fmt.Sprintf("release, type %d", kind), func() error { return prOut(p.Host, prRelease, kind, keyA, 0) })
	}
	return "1 3 5 6 7 8", s.err
}

func reserve6(p *Probe) (string, error) {
	a, b, err := twoHosts(p)
	if err != nil {
		return "", err
	}
	reserve := []byte{0x16, 0, 0, 0, 0, 0}
	release := []byte{0x17, 0, 0, 0, 0, 0}
	defer func() { _ = retryUnitAttention(a, release, nil) }()
	var s stepper
	s.do("reserve", func() error { return mustSupport("RESERVE(6)", retryUnitAttention(a, reserve, nil)) })
	s.do("write by the owner", func() error { return blockWrite(p, a) })
	s.conflicts("write by the other host", func() error { return blockWrite(p, b) })
	s.conflicts("reserve by the other host", func() error { return retryUnitAttention(b, reserve, nil) })
	s.do("release", func() error { return retryUnitAttention(a, release, nil) })
	s.do("write by the other host after the release", func() error { return blockWrite(p, b) })
	return "as expected", s.err
}
