package kept

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// Opcodes and service actions (SBC-4, SPC-4).
const (
	read16, write16, unmap    = 0x88, 0x8a, 0x42
	reserveIn, reserveOut     = 0x5e, 0x5f
	register, reserve         = 0, 1
	readKeys, readHeld        = 0, 1
	writeExclusiveRegistrants = 5
)

// aliceKey is the reservation key of alice.
const aliceKey = 0xa11ce

const (
	blockLen = 512
	// piece is how much is written and read at once.
	piece = 64 << 10
)

// written are the parts of the ledger that have data, in bytes, and the word that repeats there. Later ones lie over earlier ones.
var written = []struct {
	from, to int
	word     string
}{
	{0, 256 << 10, "first"},
	{16*mebibyte - 128<<10, 16*mebibyte + 128<<10, "two chunks"},
	{64 << 10, 96 << 10, "overwritten"},
	{47 * mebibyte, 47*mebibyte + 64<<10, "late"},
}

// hole is the part of the first piece of data that was unmapped.
var hole = struct{ from, to int }{128 << 10, 192 << 10}

// content returns the whole content of the ledger.
func content() []byte {
	all := make([]byte, 48*mebibyte)
	for _, w := range written {
		fill(all[w.from:w.to], w.from, w.word)
	}
	clear(all[hole.from:hole.to])
	return all
}

// fill writes a line for every 64 bytes of b, which begins at an offset of the volume.
func fill(b []byte, offset int, word string) {
	for i := 0; i < len(b); i += 64 {
		copy(b[i:i+64], fmt.Sprintf("%-52s%011d\n", word, (offset+i)&^4095))
	}
}

// login logs a host in to a logical unit.
func (c Cluster) login(ctx context.Context, who string, lun uint16) (*wire.Host, error) {
	l := logins[who]
	l.Target = target
	l.ISID = [6]byte{0x80, 0, 0, 0, 0, l.Initiator[len(l.Initiator)-1]}
	h, err := wire.Open(ctx, c.Portal, l)
	if err != nil {
		return nil, fmt.Errorf("%s logs in: %w", who, err)
	}
	h.LUN = wire.LUN(lun)
	h.Timeout = time.Minute
	return h, nil
}

// do runs a command, and again after a unit attention.
func do(h *wire.Host, cdb []byte, in int, out []byte) ([]byte, error) {
	for range 8 {
		r, err := h.Do(cdb, in, out)
		if err == nil {
			err = r.Err()
		}
		var s *wire.StatusError
		if err == nil || !errors.As(err, &s) || s.Sense.Key != 6 {
			return r.Data, err
		}
	}
	return nil, errors.New("a unit attention follows the other")
}

// rw makes a READ(16) or WRITE(16) of a part of a volume, in bytes.
func rw(op byte, offset, length int) []byte {
	cdb := make([]byte, 16)
	cdb[0] = op
	binary.BigEndian.PutUint64(cdb[2:], uint64(offset/blockLen))
	binary.BigEndian.PutUint32(cdb[10:], uint32(length/blockLen))
	return cdb
}

func prOut(h *wire.Host, action, kind byte, key, next uint64) error {
	out := make([]byte, 24)
	binary.BigEndian.PutUint64(out, key)
	binary.BigEndian.PutUint64(out[8:], next)
	_, err := do(h, []byte{reserveOut, action, kind, 0, 0, 0, 0, 0, 24, 0}, 0, out)
	return err
}

// use has alice write to the ledger and reserve it, and the others log in.
func (c Cluster) use(ctx context.Context) error {
	h, err := c.login(ctx, "alice", 0)
	if err != nil {
		return err
	}
	defer h.Close()
	for _, w := range written {
		for at := w.from; at < w.to; at += piece {
			b := make([]byte, min(piece, w.to-at))
			fill(b, at, w.word)
			if _, err := do(h, rw(write16, at, len(b)), 0, b); err != nil {
				return fmt.Errorf("writing at %d: %w", at, err)
			}
		}
	}
	if err := discard(h, hole.from, hole.to); err != nil {
		return fmt.Errorf("unmapping: %w", err)
	}
	if err := errors.Join(prOut(h, register, 0, 0, aliceKey), prOut(h, reserve, writeExclusiveRegistrants, aliceKey, 0)); err != nil {
		return fmt.Errorf("reserving: %w", err)
	}
	return c.checkHosts(ctx)
}

// Check finds the data, the reservation and the access entries again.
func (c Cluster) Check(ctx context.Context) error {
	return errors.Join(c.checkHosts(ctx), c.checkData(ctx))
}

// checkHosts has all hosts log in, each with its secrets, and one that is not allowed.
func (c Cluster) checkHosts(ctx context.Context) error {
	// This comes first, so that her next login ends the alarm about it.
	h, err := wire.Open(ctx, c.Portal, wire.Login{Initiator: alice, Target: target, User: "alice", Secret: "no secret of hers"})
	if err == nil {
		h.Close()
		return errors.New("alice got in with a wrong secret")
	}
	for who := range logins {
		h, err := c.login(ctx, who, 0)
		if err != nil {
			return err
		}
		_, err = do(h, rw(read16, 0, blockLen), blockLen, nil)
		h.Close()
		if err != nil {
			return fmt.Errorf("%s reads: %w", who, err)
		}
	}
	return nil
}

func (c Cluster) checkData(ctx context.Context) error {
	h, err := c.login(ctx, "carol", 0)
	if err != nil {
		return err
	}
	defer h.Close()
	want := content()
	for at := 0; at < len(want); at += piece {
		got, err := do(h, rw(read16, at, piece), piece, nil)
		if err != nil {
			return fmt.Errorf("reading at %d: %w", at, err)
		}
		if !bytes.Equal(got, want[at:at+piece]) {
			return fmt.Errorf("other data at %d: %.64q, want %.64q", at, got, want[at:])
		}
	}
	keys, err := do(h, []byte{reserveIn, readKeys, 0, 0, 0, 0, 0, 1, 0, 0}, 256, nil)
	if err != nil || len(keys) != 16 || binary.BigEndian.Uint64(keys[8:]) != aliceKey {
		return fmt.Errorf("registered keys are % x, %w", keys, err)
	}
	held, err := do(h, []byte{reserveIn, readHeld, 0, 0, 0, 0, 0, 1, 0, 0}, 256, nil)
	if err != nil || len(held) != 24 || binary.BigEndian.Uint64(held[8:]) != aliceKey || held[21] != writeExclusiveRegistrants {
		return fmt.Errorf("the reservation is % x, %w", held, err)
	}
	_, err = do(h, rw(write16, 0, blockLen), 0, make([]byte, blockLen))
	var s *wire.StatusError
	if !errors.As(err, &s) || s.Status != wire.ReservationConflict {
		return fmt.Errorf("a write of a host without registration: %w", err)
	}
	return nil
}
