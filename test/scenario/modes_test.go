package scenario

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// controlPage has the bytes 0, 2 and 4 of the Control mode page: the page code, D_SENSE and SWP.
type controlPage [3]byte

// Values of the field PC of MODE SENSE (SPC-4 6.13).
const currentValues, savedValues = 0x00, 0xC0

// senseControl reads the Control page with MODE SENSE(6).
func senseControl(t *testing.T, s *initiator.Session, values byte) controlPage {
	t.Helper()
	var data []byte
	must(t, again(t, func(context.Context) (err error) {
		data, err = command(t, s, 64, 0x1A, 0x08, values|0x0A, 0, 64)
		return err
	}))
	return controlPage{data[4], data[6], data[8]}
}

// selectControl changes the Control page with MODE SELECT(6).
func selectControl(t *testing.T, s *initiator.Session, page controlPage, save bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	list := []byte{0, 0, 0, 0, page[0], 0x0A, page[1], 0x10, page[2], 0, 0, 0, 0xFF, 0xFF, 0, 0}
	c := &initiator.Command{CDB: [16]byte{0x15, 0x10, 4: byte(len(list))}, Out: list}
	if save {
		c.CDB[1] |= 1
	}
	_, err := s.Do(ctx, c)
	must(t, err)
}

func writeFirstBlock(t *testing.T, s *initiator.Session) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return s.Write(ctx, 0, 512, make([]byte, 4096))
}

func isProtected(err error) bool { return refusedWith(err, 0x07, 0x27, 0x02) }

// protectDuringWrites calls protect while a host writes. No write that starts after it has returned may succeed.
func (r *rack) protectDuringWrites(s *initiator.Session, protect func()) {
	t := r.t
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	var sent atomic.Int64
	var acknowledged atomic.Bool
	writing := make(chan struct{})
	for range 4 {
		wg.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(100 * time.Microsecond) {
				if sent.Add(1) == 20 {
					close(writing)
				}
				late := acknowledged.Load()
				switch err := writeFirstBlock(t, s); {
				case late && err == nil:
					t.Error("a write succeeded after the medium was protected through the other gateway")
					return
				case isProtected(err):
					return
				case err != nil && !initiator.Retryable(err):
					t.Error(err)
					return
				}
			}
			t.Error("no write was refused")
		})
	}
	select {
	case <-writing:
	case <-ctx.Done():
		t.Fatal("the host does not write")
	}
	protect()
	acknowledged.Store(true)
	wg.Wait()
}

// TestWriteProtectionIsForAllGateways sets SWP through one gateway while a host writes through another. A reset clears it,
// unless it was saved. Then it also survives a kill of all daemons.
func TestWriteProtectionIsForAllGateways(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const writer = hostName + "-2"
		ctx := t.Context()
		r := newRack(t, threeDisks, "gateways=2")
		r.volume("db", "16MiB")
		r.run("target allow %sdb --no-chap --initiator %s", targetPrefix, writer)
		r.healthy()
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(time.Millisecond) // so that writes are in flight
		}
		a, b := r.path("db", hostName, 0), r.path("db", writer, 1)
		must(t, writeFirstBlock(t, b))
		writable, protected := controlPage{0x8A, 0x20, 0}, controlPage{0x8A, 0x20, 0x08}
		if current, saved := senseControl(t, a, currentValues), senseControl(t, a, savedValues); current != writable || saved != writable {
			t.Fatalf("the Control page begins as % X, and is saved as % X", current, saved)
		}
		for range 5 {
			r.protectDuringWrites(b, func() { selectControl(t, a, protected, false) })
			if got := senseControl(t, b, currentValues); got != protected {
				t.Errorf("the other gateway shows % X", got)
			}
			must(t, a.ResetLUN(ctx))
			if got := senseControl(t, b, currentValues); got != writable {
				t.Errorf("after a reset the other gateway shows % X", got)
			}
			must(t, a.Ready(ctx))
			must(t, b.Ready(ctx))
			must(t, writeFirstBlock(t, b))
		}

		selectControl(t, a, protected, true)
		for _, d := range r.Daemons() {
			d.Kill()
		}
		r.script.Must("kill etcd")
		r.script.Must("start etcd")
		for _, d := range r.Daemons() {
			d.Start()
		}
		for _, d := range r.Daemons() {
			d.AwaitReady()
		}
		r.healthy()
		a, b = r.path("db", hostName, 0), r.path("db", writer, 1)
		if err := writeFirstBlock(t, b); !isProtected(err) {
			t.Errorf("saved write protection is gone: %v", err)
		}
		selectControl(t, a, writable, true)
		must(t, b.Ready(ctx))
		must(t, writeFirstBlock(t, b))
	})
}
