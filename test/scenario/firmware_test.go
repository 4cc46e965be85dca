package scenario

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// TestFirmware: an initiator that replies to no ping reads, and writes to each copyset, in turns with a system that uses another
// gateway. Like UEFI, it tries each command only twice. No command takes 2 s.
func TestFirmware(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small gateways=2 workers=0")
		r.volume("root", loadVolume)
		login := func(gateway int, firmware bool) *initiator.Session {
			cfg := initiator.Config{Portal: r.Gateways[gateway].Address, Target: targetPrefix + "root", Name: hostName, IgnorePings: firmware}
			s, err := initiator.Dial(t.Context(), cfg)
			must(t, err)
			must(t, s.Ready(t.Context()))
			return s
		}
		twice := func(command func(context.Context) error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			if err := command(ctx); err != nil {
				if !refusedWith(err, 0x06, 0x29, 0x07) {
					t.Fatal(err)
				}
				must(t, command(ctx))
			}
		}
		want := make([]byte, 4*loadChunk) // one command spans several copysets
		got := make([]byte, len(want))
		for boot := range byte(3) {
			firmware := login(0, true)
			twice(func(ctx context.Context) error { return firmware.Read(ctx, 0, 512, got) })
			if !bytes.Equal(got, want) {
				t.Fatalf("boot %d: the firmware does not read what the system has written", boot)
			}
			written := bytes.Repeat([]byte{1 + 2*boot}, len(want))
			for lba := uint64(0); lba < 8*mib/512; lba += uint64(len(written) / 512) {
				twice(func(ctx context.Context) error { return firmware.Write(ctx, lba, 512, written) })
			}
			firmware.Close()

			system := login(1, false)
			must(t, system.Read(t.Context(), 0, 512, got))
			if !bytes.Equal(got, written) {
				t.Fatalf("boot %d: the system does not read what the firmware has written", boot)
			}
			want = bytes.Repeat([]byte{2 + 2*boot}, len(want))
			must(t, system.Write(t.Context(), 0, 512, want))
			system.Close()
		}
	})
}

// TestFirmwareAfterCrash: a multipath host loses its power, and boots twice. Its firmware replies to no ping, which is no stall.
func TestFirmwareAfterCrash(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newBusyRack(t)
		h := r.hosts[0]
		login := h.login
		login.Portal = h.preferred.Address
		login.ISID = [6]byte{0x80, 5: 1}
		login.IgnorePings = true
		powerOff := h.Close
		for boot := range 2 {
			h.node.Port().SetDown(true)
			powerOff()
			time.Sleep(30 * time.Second)
			h.node.Port().SetDown(false)
			firmware, err := initiator.Dial(h.node.Context(t.Context()), login)
			must(t, err)
			defer firmware.Close()
			powerOff = func() { firmware.Close() }
			time.Sleep(10 * time.Second) // in the boot menu
			if err := firmware.Ready(t.Context()); err != nil {
				t.Fatalf("boot %d: %v", boot, err)
			}
			saysNot(t, r.Log(), "a path has stalled")
		}
	})
}

// TestFirmwareAtALimit: while another session uses up the volume's limit, the writes of firmware still complete.
func TestFirmwareAtALimit(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.volume("root", loadVolume)
		r.run("volume limit root --iops 100")
		login := func(isid byte, firmware bool) *initiator.Session {
			s, err := initiator.Dial(t.Context(), initiator.Config{
				Portal: r.Gateways[0].Address, Target: targetPrefix + "root", Name: hostName, ISID: [6]byte{0x80, 5: isid}, IgnorePings: firmware,
			})
			must(t, err)
			must(t, s.Ready(t.Context()))
			return s
		}
		other := login(1, false)
		var readers sync.WaitGroup
		defer readers.Wait()
		defer other.Close()
		for range 2 {
			readers.Go(func() {
				var err error
				for err == nil {
					err = other.Read(t.Context(), 0, 512, make([]byte, 512))
				}
			})
		}
		time.Sleep(2 * time.Second) // the saved part of the limit is gone

		firmware := login(2, true)
		defer firmware.Close()
		write := func() error { return firmware.Write(t.Context(), 0, 512, make([]byte, 4096)) }
		for n := range 3 {
			err := write()
			if n == 0 && refusedWith(err, 0x06, 0x29, 0x07) { // the copyset has yet to confirm the epoch
				err = write()
			}
			if refusedWith(err, 0x06, 0x29, 0x07) {
				err = write()
			}
			must(t, err)
		}
	})
}
