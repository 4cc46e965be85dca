package backend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// memory is a Backend that enforces the rules for the arguments of its methods.
type memory struct {
	mu       sync.Mutex
	data     []byte
	unmapped int64
	changes  int
	// failure is returned by each change.
	failure error
}

func (m *memory) Read(_ context.Context, p []byte, off int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	copy(p, m.data[off:off+int64(len(p))])
	return nil
}

func (m *memory) Write(_ context.Context, p []byte, off int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(p) == 0 {
		return errors.New("empty write")
	}
	copy(m.data[off:off+int64(len(p))], p)
	m.changes++
	return m.failure
}

func (m *memory) Unmap(_ context.Context, off, length int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if length == 0 || off%Block != 0 || length%Block != 0 {
		return fmt.Errorf("unmap of %d bytes at %d", length, off)
	}
	clear(m.data[off : off+length])
	m.unmapped += length
	return m.failure
}

func (m *memory) CompareAndWrite(_ context.Context, off int64, compare, write []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if off/Block != (off+int64(len(write))-1)/Block {
		return 0, fmt.Errorf("compare and write of %d bytes at %d", len(write), off)
	}
	for i := range compare {
		if m.data[off+int64(i)] != compare[i] {
			return i, nil
		}
	}
	copy(m.data[off:], write)
	m.changes++
	return -1, m.failure
}

func (m *memory) Allocation(context.Context, int64, int64) ([]Run, error) {
	return nil, errors.ErrUnsupported
}

const sector = 512

func TestComposedOperationsMatchModel(t *testing.T) {
	const size = 2*bufferSize + 8*Block
	source := rand.NewChaCha8([32]byte{})
	rng := rand.New(source)
	random := func(n int64) []byte {
		b := make([]byte, n)
		source.Read(b)
		return b
	}
	want := random(size)
	m := &memory{data: slices.Clone(want)}
	var buffers Buffers
	for step := range 300 {
		off := rng.Int64N(8*Block/sector) * sector
		length := rng.Int64N(4*Block/sector) * sector
		if step%20 < 3 { // each operation also gets ranges that are longer than a buffer
			length += bufferSize
		}
		part := want[off : off+length]
		var err error
		switch step % 3 {
		case 0:
			pattern := random(sector)
			err = Fill(t.Context(), m, &buffers, off, length, pattern)
			copy(part, bytes.Repeat(pattern, int(length/sector)))
		case 1:
			m.unmapped = 0
			err = Deallocate(t.Context(), m, &buffers, off, length)
			clear(part)
			if whole := max(0, (off+length)/Block-(off+Block-1)/Block) * Block; m.unmapped != whole {
				t.Fatalf("of %d bytes at %d, %d were unmapped, want %d", length, off, m.unmapped, whole)
			}
		case 2:
			bits := random(length)
			err = Or(t.Context(), m, &buffers, off, bits)
			for i := range bits {
				part[i] |= bits[i]
			}
		}
		if err != nil || !bytes.Equal(m.data, want) {
			t.Fatalf("step %d, %d bytes at %d: the data differs, or %v", step, length, off, err)
		}
	}
}

func TestCompareFindsFirstDifference(t *testing.T) {
	const off, length = sector, bufferSize + 3*sector
	pattern := []byte("seven b") // it does not divide a buffer
	var buffers Buffers
	for _, want := range []int64{-1, 0, 6, 7, bufferSize - 1, bufferSize, length - 1} {
		m := &memory{data: append(make([]byte, off), bytes.Repeat(pattern, length)[:length]...)}
		if want >= 0 {
			m.data[off+length-1] = 0
			m.data[off+want] = 0
		}
		if got, err := Compare(t.Context(), m, &buffers, off, length, pattern); got != want || err != nil {
			t.Errorf("got %d, want %d: %v", got, want, err)
		}
		if got, err := Compare(t.Context(), m, &buffers, off, length, nil); got != -1 || err != nil {
			t.Errorf("without a pattern: %d, %v", got, err)
		}
	}
}

func TestConcurrentOrsLoseNoBit(t *testing.T) {
	const size = 40 * Block
	m := &memory{data: make([]byte, size)}
	var buffers Buffers
	var wg sync.WaitGroup
	for bit := range 8 {
		wg.Go(func() {
			if err := Or(t.Context(), m, &buffers, 0, bytes.Repeat([]byte{1 << bit}, size)); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := bytes.Count(m.data, []byte{0xff}); n != size {
		t.Errorf("%d of %d bytes have all bits", n, size)
	}
	before := m.changes
	if err := Or(t.Context(), m, &buffers, 0, bytes.Repeat([]byte{1}, size)); err != nil || m.changes != before {
		t.Errorf("bits that were set caused %d writes: %v", m.changes-before, err)
	}
}

func TestComposedOperationsReturnErrors(t *testing.T) {
	m := &memory{data: make([]byte, 4*Block), failure: ErrNoSpace}
	var buffers Buffers
	for name, err := range map[string]error{
		"or":         Or(t.Context(), m, &buffers, 0, bytes.Repeat([]byte{1}, 3*Block)),
		"fill":       Fill(t.Context(), m, &buffers, 0, Block, []byte{1}),
		"unmap":      Deallocate(t.Context(), m, &buffers, 0, Block),
		"zero edges": Deallocate(t.Context(), m, &buffers, sector, 2*Block),
	} {
		if !errors.Is(err, ErrNoSpace) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWrappedErrorsKeepTheirMeaning(t *testing.T) {
	cause := errors.New("checksum")
	medium := &Error{Offset: Block, Err: cause}
	if !errors.Is(medium, ErrMedium) || !errors.Is(medium, cause) {
		t.Errorf("%v does not match its causes", medium)
	}
	for _, c := range []struct {
		err    error
		status sam.Status
		code   sense.Code
	}{
		{ErrNoSpace, sam.StatusGood, sense.SpaceAllocationFailed},
		{ErrStaleEpoch, sam.StatusGood, sense.CommandsClearedByServer},
		{ErrBusy, sam.StatusBusy, sense.NoSense},
		{ErrReservationConflict, sam.StatusReservationConflict, sense.NoSense},
		{medium, sam.StatusGood, sense.NoSense},
	} {
		err := fmt.Errorf("chunk 1: %w", c.err)
		if StatusOf(err) != c.status || SenseOf(err) != c.code {
			t.Errorf("%v: status %v, sense %v", err, StatusOf(err), SenseOf(err))
		}
	}
}

func TestBoundName(t *testing.T) {
	const name = "iqn.2026-01.example:host"
	for _, binding := range []uint64{0, 1, 1<<64 - 1} {
		bound := BoundName(name, binding)
		if initiator, number := SplitBoundName(bound); initiator != name || number != binding || (bound == name) != (binding == 0) {
			t.Errorf("binding %d: %q splits into %q and %d", binding, bound, initiator, number)
		}
	}
}

func TestProofKeepsItsFirstMark(t *testing.T) {
	var clock LogicalClock
	var first, second Proof
	at := first.Time(&clock)
	if later := second.Time(&clock); at == 0 || later <= at || clock.Now() != later || first.Time(&clock) != at {
		t.Errorf("the times are %d, %d and then %d", at, later, first.Time(&clock))
	}
	if got := (&Proof{Arrival: true}).Time(&clock); got != 0 {
		t.Errorf("a proof by arrival has the time %d", got)
	}
	if err := first.Await(t.Context()); !errors.Is(err, ErrNoCommand) {
		t.Errorf("without a command: %v", err)
	}
}
