package session

import (
	"errors"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// Sizes of the tests, in bytes.
const (
	firstBurst = 4096
	maxBurst   = 8192
)

// sendDataOut passes x a Data-Out of n bytes whose first byte is mark, and returns the error of claim.
func sendDataOut(t *testing.T, x *dataOut, p pdu.DataOut, n int, mark byte) error {
	t.Helper()
	buf, err := x.claim(&p, n, firstBurst)
	if err != nil {
		return err
	}
	if buf != nil {
		buf.Bytes()[p.BufferOffset] = mark
		buf.Release()
	} else if !x.isSpoiled() {
		t.Fatal("no place for data in order")
	}
	x.receive(p.TTT, p.Final, n)
	return nil
}

// TestDataOut gathers immediate, unsolicited and solicited data of one command.
func TestDataOut(t *testing.T) {
	const size = firstBurst + maxBurst + 512
	pool := bufferpool.New(1 << 20)
	tags := transferTags{}
	var x dataOut
	x.begin(pool.TryAcquire(firstBurst), 512, true)
	x.setWanted(size)
	if x.complete() || !x.announced() || !x.sending() {
		t.Fatal("does not wait for announced data")
	}
	for i, n := range []int{1024, firstBurst - 1536} {
		p := pdu.DataOut{TTT: pdu.ReservedTag, DataSN: pdu.DataSN(i), BufferOffset: uint32(512 + 1024*i), Final: i == 1}
		if err := sendDataOut(t, &x, p, n, byte(i+1)); err != nil {
			t.Fatal(err)
		}
	}
	if x.announced() || x.fits() || x.complete() {
		t.Fatal("does not need room for the rest")
	}
	x.move(pool.TryAcquire(size))
	for i, want := range []uint32{maxBurst, 512} {
		r, ok := x.solicit(1, maxBurst, &tags)
		if !ok || r.R2TSN != pdu.R2TSN(i) || r.BufferOffset != uint32(firstBurst+maxBurst*i) || r.DesiredDataTransferLength != want {
			t.Fatalf("R2T %d: %+v, %v", i, r, ok)
		}
		if _, more := x.solicit(1, maxBurst, &tags); more {
			t.Fatal("more R2Ts than allowed")
		}
		if err := sendDataOut(t, &x, pdu.DataOut{TTT: r.TTT, BufferOffset: r.BufferOffset, Final: true}, int(want), byte(i+3)); err != nil {
			t.Fatal(err)
		}
	}
	if !x.complete() || x.isSpoiled() || x.r2ts() != 2 || len(x.data()) != size {
		t.Fatalf("complete %v, spoiled %v, %d R2Ts, %d bytes", x.complete(), x.isSpoiled(), x.r2ts(), len(x.data()))
	}
	for i, at := range []int{512, 1536, firstBurst, firstBurst + maxBurst} {
		if got := x.data()[at]; got != byte(i+1) {
			t.Errorf("byte %d is %d, want %d", at, got, i+1)
		}
	}
	x.end()
	if x.data() != nil || x.r2ts() != 0 {
		t.Error("data are left for the next command")
	}
	if used, _ := pool.Used(); used != 0 {
		t.Errorf("%d bytes are not given back", used)
	}
}

// TestWrongDataOut: data that violates the protocol closes the connection. Missing data fails the command, whose sequence is still
// received to its end.
func TestWrongDataOut(t *testing.T) {
	for name, c := range map[string]struct {
		p     pdu.DataOut
		n     int
		fails bool
	}{
		"unannounced":   {pdu.DataOut{TTT: pdu.ReservedTag, Final: true}, 512, true},
		"unknown tag":   {pdu.DataOut{TTT: 9, Final: true}, maxBurst, true},
		"too long":      {pdu.DataOut{TTT: 1, Final: true}, maxBurst + 4, true},
		"end without F": {pdu.DataOut{TTT: 1}, maxBurst, true},
		"F too early":   {pdu.DataOut{TTT: 1, Final: true}, 512, false},
		"DataSN":        {pdu.DataOut{TTT: 1, DataSN: 1}, 512, false},
		"offset":        {pdu.DataOut{TTT: 1, BufferOffset: 512}, 512, false},
	} {
		t.Run(name, func(t *testing.T) {
			var x dataOut
			var tags transferTags
			x.begin(nil, 0, false)
			x.setWanted(maxBurst)
			x.move(bufferpool.New(1 << 20).TryAcquire(maxBurst))
			if r, ok := x.solicit(8, maxBurst, &tags); !ok || r.TTT != 1 {
				t.Fatalf("%+v", r)
			}
			err := sendDataOut(t, &x, c.p, c.n, 0)
			if _, format := errors.AsType[*pdu.FormatError](err); format != c.fails || x.isSpoiled() == c.fails {
				t.Fatalf("%v, spoiled %v", err, x.isSpoiled())
			}
			if c.fails {
				return
			}
			if !c.p.Final {
				if x.complete() {
					t.Error("complete before the sequence has ended")
				}
				if err := sendDataOut(t, &x, pdu.DataOut{TTT: 1, BufferOffset: 1024, Final: true}, 512, 0); err != nil {
					t.Fatal(err)
				}
			}
			if !x.complete() {
				t.Error("not complete after the end of the sequence")
			}
		})
	}
}

// TestAbandonDataOut: late data of an aborted command is recognized by its tag until its sequence ends.
func TestAbandonDataOut(t *testing.T) {
	var x dataOut
	var tags transferTags
	x.setWanted(2 * maxBurst)
	for range 2 {
		x.solicit(8, maxBurst, &tags)
	}
	x.abandon(&tags)
	if !tags.late(1, false) || !tags.late(2, true) || tags.late(2, true) || tags.late(3, true) {
		t.Error("not the two transfers that were solicited")
	}
}

func TestTransferTags(t *testing.T) {
	var g transferTags
	if g.late(1, true) {
		t.Error("a transfer of no command is late")
	}
	g.abandon(1)
	if g.next() != 2 {
		t.Error("an abandoned transfer's tag is used again")
	}
	if g.late(2, true) || !g.late(1, false) || !g.late(1, true) || g.late(1, true) {
		t.Error("a transfer does not end with its last data")
	}
	g = transferTags{last: pdu.ReservedTag - 1}
	if ttt := g.next(); ttt.IsReserved() {
		t.Error("the reserved tag is used")
	}
	g = transferTags{}
	for ttt := range pdu.TTT(abandonedMax + 1) {
		g.abandon(ttt)
	}
	if len(g.abandoned) != abandonedMax || g.late(0, false) || !g.late(1, false) || !g.late(abandonedMax, false) {
		t.Errorf("%d transfers, the oldest is there: %v", len(g.abandoned), g.late(0, false))
	}
}
