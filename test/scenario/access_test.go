package scenario

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// Limits of a command that changes what is exported.
const (
	commandMax = 2 * time.Second
	// commandSilentMax applies while a gateway does not respond.
	commandSilentMax = 5 * time.Second
)

// changed runs a command within a limit, and returns the gateways that it names as pending.
func (r *rack) changed(limit time.Duration, line string) []string {
	r.t.Helper()
	var out struct {
		Pending []string `json:"pending_gateways"`
	}
	began := time.Now()
	r.decode(line, &out)
	if took := time.Since(began); took > limit {
		r.t.Errorf("%s took %v, limit %v", line, took, limit)
	}
	return out.Pending
}

// login logs in once, and returns the size of a LUN.
func login(t *testing.T, portal, target string, lun uint16) (*initiator.Session, uint64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := initiator.Dial(ctx, initiator.Config{Portal: portal, Target: target, LUN: lun, Name: hostName})
	if err != nil {
		return nil, 0, err
	}
	t.Cleanup(s.Close)
	if err := s.Ready(ctx); err != nil {
		return nil, 0, err
	}
	blocks, blockLen, err := s.Capacity(ctx)
	return s, blocks * uint64(blockLen), err
}

// TestAccessAtOnce: what an administrator changes is in force at every gateway when the command ends.
func TestAccessAtOnce(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const target = targetPrefix + "at-once"
		r := newRack(t, threeDisks, "gateways=2")
		do := func(format string, args ...any) {
			t.Helper()
			if pending := r.changed(commandMax, fmt.Sprintf(format, args...)); len(pending) > 0 {
				t.Errorf("%q are named", pending)
			}
		}
		r.run("volume create at-once --size 64MiB")
		do("target create %s", target)
		for round := range uint64(3) {
			do("target map %s --lun 1 --volume at-once", target)
			do("target allow %s --no-chap --initiator %s", target, hostName)
			size := (64 + round) * mib
			do("volume resize at-once --size %d", size)
			var open []*initiator.Session
			for _, g := range r.Gateways {
				s, got, err := login(t, g.Address, target, 1)
				if err != nil || got != size {
					t.Fatalf("%s after allow and resize: %d bytes, %v; want %d", g.Name, got, err, size)
				}
				open = append(open, s)
			}
			do("target deny --yes %s --initiator %s", target, hostName)
			for i, g := range r.Gateways {
				select {
				case <-open[i].Done():
				case <-time.After(time.Second):
					t.Errorf("%s: the session is still open 1 s after deny", g.Name)
				}
				if _, _, err := login(t, g.Address, target, 1); !errors.As(err, new(*initiator.LoginError)) {
					t.Errorf("%s after deny: %v", g.Name, err)
				}
			}
			do("target unmap --yes %s --lun 1", target)
		}
		r.changeWithSilentGateway(target)
	})
}

// changeWithSilentGateway cuts a gateway off. The command ends in time and names it, and the other one has the change.
// The silent one has it soon after it is back.
func (r *rack) changeWithSilentGateway(target string) {
	r.Gateways[1].Isolate()
	pending := r.changed(commandSilentMax, "target map "+target+" --lun 2 --volume at-once")
	if len(pending) != 1 || !strings.HasPrefix(pending[0], "gateway-2 ") {
		r.t.Errorf("without gateway-2, %q are named", pending)
	}
	r.changed(commandSilentMax, "target allow "+target+" --no-chap --initiator "+hostName)
	_, _, err := login(r.t, r.Gateways[0].Address, target, 2)
	must(r.t, err)
	r.Heal()
	r.Await("the change at gateway-2", 5*time.Second, func() error {
		_, _, err := login(r.t, r.Gateways[1].Address, target, 2)
		return err
	})
}

// TestBind: one command makes a volume the disk of a host and of nobody else, and one ends that.
func TestBind(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.run("volume create vm_1 --size 1.5G")
		var b struct {
			Target  string
			Portals []string
		}
		for range 2 { // it can be repeated
			r.decode("volume bind vm_1 --no-chap --to "+hostName, &b)
		}
		if len(b.Portals) != 1 {
			t.Fatalf("portals %v", b.Portals)
		}
		s, size, err := login(t, b.Portals[0], b.Target, 0)
		if err != nil || size != 3<<29 {
			t.Fatalf("the host sees %d bytes, %v", size, err)
		}
		s.Close()
		r.refused("volume bind vm_1 --to iqn.2026-11.dev.ashlar.test:other", "is bound to "+hostName)
		r.run("volume unbind --yes vm_1")
		if _, _, err := login(t, b.Portals[0], b.Target, 0); err == nil {
			t.Error("the host still has the disk")
		}
		r.run("volume rm vm_1")
	})
}

// TestTwoHostsWithOneName: the status names the initiator and both addresses when two hosts keep replacing each other's session.
func TestTwoHostsWithOneName(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.volume("db", "16MiB")
		for i := range byte(4) {
			c, err := wire.DialFrom(t.Context(), net.IPv4(127, 0, 0, 2+i%2), r.Gateways[0].Address)
			must(t, err)
			t.Cleanup(c.Close)
			must(t, wire.NewHost(c, 1).Login(wire.Login{Initiator: hostName, Target: targetPrefix + "db", ISID: [6]byte{0, 2, 0x3d, 1}}))
		}
		r.awaitProblem("127.0.0.2 and 127.0.0.3 both log in as " + hostName)
	})
}
