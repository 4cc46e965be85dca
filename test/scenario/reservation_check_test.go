package scenario

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// checkMax is the interval at which a Windows failover cluster checks its reservations.
const checkMax = 3 * time.Second

// Further service actions of PERSISTENT RESERVE OUT, and those of PERSISTENT RESERVE IN.
const (
	prRelease, prClear, prPreempt    = 2, 3, 4
	prReadKeys, prReadReservation    = 0, 1
	prCapabilities, prReadFullStatus = 2, 3
)

func (n clusterNode) reserveIn(action byte) ([]byte, error) {
	return command(n.t, n.Session, 1024, 0x5E, action, 0, 0, 0, 0, 0, 4, 0)
}

// checks returns the commands with which a holder checks its reservation.
func (n clusterNode) checks() map[string]func() error {
	read := func(action byte) func() error {
		return func() error {
			data, err := n.reserveIn(action)
			if err == nil && action != prCapabilities && binary.BigEndian.Uint32(data[4:]) == 0 {
				return errors.New("the list is empty")
			}
			return err
		}
	}
	return map[string]func() error{
		"READ KEYS":           read(prReadKeys),
		"READ RESERVATION":    read(prReadReservation),
		"REPORT CAPABILITIES": read(prCapabilities),
		"READ FULL STATUS":    read(prReadFullStatus),
		"RESERVE":             func() error { return n.reserveOut(n.t.Context(), prReserve) },
		"REGISTER":            func() error { return n.reserveOut(n.t.Context(), prRegisterAndIgnore) },
	}
}

// holds requires that each check succeeds in time.
func (n clusterNode) holds() {
	n.t.Helper()
	for name, check := range n.checks() {
		began := time.Now()
		if err := check(); err != nil || time.Since(began) > checkMax {
			n.t.Fatalf("%s after %v: %v", name, time.Since(began), err)
		}
	}
}

// getsBusy requires that each check ends with BUSY.
func (n clusterNode) getsBusy() {
	n.t.Helper()
	for name, check := range n.checks() {
		var s *initiator.StatusError
		if err := check(); !errors.As(err, &s) || s.Status != initiator.StatusBusy {
			n.t.Fatalf("%s: %v, want BUSY", name, err)
		}
	}
}

// cutFromMetaservers cuts a gateway off from all metaservers.
func (r *rack) cutFromMetaservers(gateway int) {
	for _, m := range r.Metaservers {
		r.Gateways[gateway].Cut(m.Daemon)
	}
}

// TestChecksWithoutMetaserver: the checks of a volume that was never written succeed in time, however the metaservers fail.
func TestChecksWithoutMetaserver(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		member := r.node("member", 1)
		member.send(prRegisterAndIgnore)
		holder.send(prRegisterAndIgnore, prReserve)
		generation := func() uint32 {
			data, err := holder.reserveIn(prReadKeys)
			must(t, err)
			return binary.BigEndian.Uint32(data)
		}
		before := generation()
		holder.holds()
		if now := generation(); now != before+1 {
			t.Errorf("an identical registration took PRGENERATION from %d to %d", before, now)
		}
		check := func() {
			t.Helper()
			for range 3 {
				holder.holds()
				time.Sleep(checkMax)
			}
			if err := member.reserveOut(t.Context(), prReserve); !conflicts(err) {
				t.Fatalf("RESERVE of another host: %v", err)
			}
		}

		r.Etcd.SetWriteDelay(4 * time.Second)
		check()
		r.Etcd.SetWriteDelay(0)
		for _, m := range r.Metaservers {
			m.Isolate()
		}
		check()
		for _, m := range r.Metaservers {
			m.Kill()
		}
		r.Chunkservers[0].Kill()
		check()
	})
}

// TestCheckAfterLoss: a host loses the disk while its gateway is cut off from the metaservers, and is never told otherwise.
func TestCheckAfterLoss(t *testing.T) {
	for name, take := range map[string]func(r *rack, rival clusterNode){
		"PREEMPT": func(_ *rack, rival clusterNode) { rival.send(prPreempt) },
		"CLEAR":   func(_ *rack, rival clusterNode) { rival.send(prClear) },
		"administrator": func(r *rack, _ clusterNode) {
			r.run("volume reservation clear --yes disk")
		},
		"PREEMPT after a restore": func(r *rack, rival clusterNode) {
			r.run("metadata backup $DIR/before")
			r.loseMetadata("before")
			r.awaitBack("disk")
			rival.send(prPreempt)
		},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := reservationRack(t)
				holder := r.node("holder", 0)
				rival := r.node("rival", 1)
				holder.send(prRegisterAndIgnore, prReserve)
				rival.send(prRegisterAndIgnore)
				r.cutFromMetaservers(0)
				holder.holds()
				take(r, rival)
				holder.getsBusy()
				r.Heal()
				if err := again(t, func(ctx context.Context) error { return holder.reserveOut(ctx, prReserve) }); !conflicts(err) {
					t.Errorf("RESERVE of the former holder: %v", err)
				}
			})
		})
	}
}

// TestCheckAfterMove: the copysets that a volume has left never learn of a preemption, and must not confirm a check.
func TestCheckAfterMove(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		rival := r.node("rival", 1)
		holder.send(prRegisterAndIgnore, prReserve)
		rival.send(prRegisterAndIgnore)
		r.Etcd.SetWriteDelay(400 * time.Millisecond)
		r.run("volume move disk")
		awaitSeal(t, rival.Session)
		r.cutFromMetaservers(0)
		r.Etcd.SetWriteDelay(0)
		rival.send(prPreempt)
		holder.getsBusy()
	})
}

// TestCheckWaitsForCopysets: a preemption is stored, but a copyset has not learned of it when the metaservers fail. The
// host that preempts must not see its result before the other one is fenced off everywhere.
func TestCheckWaitsForCopysets(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		rival := r.node("rival", 1)
		holder.send(prRegisterAndIgnore, prReserve)
		rival.send(prRegisterAndIgnore)
		watcher := r.node("watcher", 1)
		r.cutFromMetaservers(0)
		for _, m := range r.Metaservers {
			for _, s := range r.Chunkservers {
				m.Cut(s.Daemon)
			}
		}
		go rival.reserveOut(t.Context(), prPreempt)
		time.Sleep(time.Second)
		for _, m := range r.Metaservers {
			m.Kill()
		}
		holder.holds()

		keys, err := watcher.reserveIn(prReadKeys)
		if err != nil || binary.BigEndian.Uint32(keys[4:]) != 8 {
			t.Fatalf("keys after the preemption: %x, %v", keys, err)
		}
		holder.getsBusy()
	})
}

// TestCheckAfterOwnRelease: a RELEASE raises no access generation. While its outcome is unknown, the host must not be told
// that it holds the disk.
func TestCheckAfterOwnRelease(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		holder.send(prRegisterAndIgnore, prReserve)
		r.Etcd.SetWriteDelay(time.Second)
		go holder.reserveOut(t.Context(), prRelease)
		time.Sleep(1500 * time.Millisecond)
		r.cutFromMetaservers(0)
		r.Etcd.SetWriteDelay(0)
		time.Sleep(checkMax)
		says(t, r.run("volume reservation show disk"), "none")
		holder.getsBusy()
	})
}
