package scsi

import (
	"errors"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle/throttletest"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// limited is a Backend whose volume has a limit.
type limited struct {
	backend.Backend
	limiter *throttle.Limiter
}

func (l *limited) Limiter() *throttle.Limiter { return l.limiter }

// limit gives each logical unit a limit.
func (r *rig) limit() (limiters []*throttle.Limiter) {
	maps := r.luns.Mappings()
	for i := range maps {
		l := throttle.New(new(throttletest.Clock))
		l.SetLimit(throttle.Limit{PerSecond: throttle.Cost{100, 10 << 20}}, 1)
		maps[i].Backend = &limited{maps[i].Backend, l}
		limiters = append(limiters, l)
	}
	if err := r.luns.Update(maps...); err != nil {
		r.t.Fatal(err)
	}
	return limiters
}

// arrive returns a command for LUN 0 that has arrived under a limit.
func (r *rig) arrive(cdb []byte, data []byte) *Command {
	c := &Command{CDB: append(slices.Clone(cdb), make([]byte, 16-len(cdb))...), DataOut: data}
	r.nexus.Arrive(c)
	if !r.nexus.Limited(c) {
		r.t.Fatal("no limit applies")
	}
	return c
}

// charge counts a command.
func (r *rig) charge(cdb []byte, data []byte) Throttling {
	var q throttle.Request
	how := r.nexus.Cost(r.arrive(cdb, data), true, &q)
	q.Count()
	return how
}

func used(l *throttle.Limiter) throttle.Cost {
	b := l.Usage().Buckets
	return throttle.Cost{b[throttle.Commands].Used, b[throttle.Bytes].Used}
}

func TestCost(t *testing.T) {
	r := disk512(t)
	if err := r.unit.SetCapacity(1 << 30); err != nil {
		t.Fatal(err)
	}
	l := r.limit()[0]
	ranges := unmapParameters(0, 8, 8, 8, 100, 1, 1<<16, 1<<16+1)
	for _, c := range []struct {
		cdb  string
		data []byte
		how  Throttling
		want throttle.Cost
	}{
		{"00", nil, Counts, throttle.Cost{1, 0}},
		{"5F 01", nil, Counts, throttle.Cost{1, 0}},
		{"89 00 0000000000000000 000000 01", nil, Counts, throttle.Cost{1, 512}},
		{"08 000000 00", nil, Waits, throttle.Cost{1, 128 << 10}},
		{"2A 00 00000000 00 0008", nil, Waits, throttle.Cost{1, 4096}},
		{"AF 00 00000000 00004000", nil, Waits, throttle.Cost{1, 8 << 20}},
		{"88 00 0000000000000000 FFFFFFFF", nil, Waits, throttle.Cost{1, 0}},
		{"8E 00 0000000000000000 00000008", nil, Waits, throttle.Cost{1, 8192}},
		{"8B 00 0000000000000000 00000020", nil, Waits, throttle.Cost{4, 16 << 10}},
		{"9C 00 0000000000000000 0000 0100", nil, Waits, throttle.Cost{1, 128 << 10}},
		{"41 00 00000000 00 8000", fill(512, 1), Waits, throttle.Cost{1, 16 << 20}},
		{"41 00 00000000 00 8000", fill(512, 0), Waits, throttle.Cost{1, 0}},
		{"41 08 00000000 00 8000", fill(512, 1), Waits, throttle.Cost{1, 16 << 20}},
		{"41 08 00000000 00 8000", fill(512, 0), Waits, throttle.Cost{1, 0}},
		{"41 08 00000000 00 8000", fill(8192, 0), Waits, throttle.Cost{1, 0}},
		{"93 01 0000000000000000 00008000", nil, Waits, throttle.Cost{1, 0}},
		{cdbUnmap(len(ranges)), ranges, Waits, throttle.Cost{5, 0}},
		{cdbUnmap(len(ranges)), ranges[:9], Waits, throttle.Cost{1, 0}},
		{cdbCopyOut(0, 0, 100), fill(100, 0xFF), Waits, throttle.Cost{1, 0}},
	} {
		if how, got := r.charge(fromHex(t, c.cdb), c.data), used(l); how != c.how || got != c.want {
			t.Errorf("%s: %v for %v, want %v for %v", c.cdb, how, got, c.how, c.want)
		}
	}
}

// TestEveryAccessWaits fails for a new command that uses the volume's blocks and has no cost.
func TestEveryAccessWaits(t *testing.T) {
	r := disk512(t)
	r.limit()
	for _, op := range allOperations.all {
		exempt := op.traits&reserves != 0 || slices.Contains([]byte{0x89, 0x4D, 0x5E}, op.opcode())
		if waits := r.charge(op.usage, nil) != Counts; waits != (op.traits&blocking != 0 && !exempt) {
			t.Errorf("%s: waits is %v", op.name, waits)
		}
	}
}

// TestCopyCost: a copy is charged to the volumes that it reads and writes.
func TestCopyCost(t *testing.T) {
	r := newCopyRig(t, 512, 512)
	token := r.populate(1, thirdparty.Range{Blocks: 8192})
	limiters := r.limit()
	write := func(token []byte) []byte {
		p := make([]byte, 536)
		copy(p[16:], token)
		return appendRanges(p, 534, []thirdparty.Range{{LBA: 8192, Blocks: 2048}})
	}
	for _, c := range []struct {
		action byte
		list   []byte
		want   [2]throttle.Cost
	}{
		{0x00, r.list(1, blocksSegment(0, 1, 4096, 0, 0), blocksSegment(1, 1, 8, 0, 8)), [2]throttle.Cost{{1, 2 << 20}, {3, 2<<20 + 8192}}},
		{0x10, appendRanges(make([]byte, 16), 14, []thirdparty.Range{{Blocks: 4096}}), [2]throttle.Cost{{1, 2 << 20}}},
		{0x11, write(token[:]), [2]throttle.Cost{{2, 2 << 20}}},
		{0x11, write(fromHex(t, "FFFF0001 0000 01F8")), [2]throttle.Cost{{1, 0}}},
	} {
		how := r.charge(fromHex(t, cdbCopyOut(c.action, 2, len(c.list))), c.list)
		if got := [2]throttle.Cost{used(limiters[0]), used(limiters[1])}; how != Copies || got != c.want {
			t.Errorf("service action %#x: %v for %v, want %v", c.action, how, got, c.want)
		}
	}
}

// TestOvertakenWhileThrottled: a write does not outlive what happened to its logical unit while it waited, even after
// another command has taken the unit attention.
func TestOvertakenWhileThrottled(t *testing.T) {
	reset := func(abort bool) func(*rig) {
		return func(r *rig) {
			r.unit.SetReservations(&backend.Reservations{Access: 2, State: &reservation.State{
				Version: 1, Events: []reservation.Event{{Version: 1, Everybody: true, Except: 2, Attention: reservation.UnitWasReset, Abort: abort}},
			}})
		}
	}
	for name, c := range map[string]struct {
		event func(*rig)
		want  sense.Code
		err   error
	}{
		"nothing":            {event: func(*rig) {}},
		"reset":              {event: reset(true), err: ErrReset},
		"reset, learnt late": {event: reset(false), want: sense.AttentionDeviceReset},
		"rollback": {
			event: func(r *rig) { r.unit.SetContent(lu.Content{Rollbacks: 1}, r.unit.Config().Capacity) },
			want:  sense.AttentionMediumChanged,
		},
		"another volume": {want: sense.LogicalUnitNotSupported, event: func(r *rig) {
			if err := r.luns.Update(Mapping{Unit: disk512(t).unit, Backend: r.mem}); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		r := disk512(t)
		r.limit()
		r.unit.SetReservations(&backend.Reservations{Access: 1, State: &reservation.State{}})
		write := r.arrive(fromHex(t, "2A 00 00000000 00 0001"), fill(512, 1))
		c.event(r)
		r.run("00 00 00 00 00 00")
		err := r.nexus.Execute(t.Context(), write)
		good := c.err == nil && c.want == sense.NoSense
		if !errors.Is(err, c.err) || write.SenseCode() != c.want || (r.mem.data[0] == 1) != good || good && write.Status != sam.StatusGood {
			t.Errorf("%s: %v, sense %v, written %v", name, err, write.SenseCode(), r.mem.data[0] == 1)
		}
	}
}

// BenchmarkArriveUnlimited measures all that a command of a volume without a limit pays.
func BenchmarkArriveUnlimited(b *testing.B) {
	r := disk512(b)
	r.limit()[0].SetLimit(throttle.Limit{}, 1)
	c := &Command{CDB: []byte{0: 0x28, 15: 0}}
	for b.Loop() {
		r.nexus.Arrive(c)
		r.nexus.Limited(c)
	}
}
