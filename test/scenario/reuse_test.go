package scenario

import (
	"bytes"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// logIn logs in to a target at the first gateway. Like an initiator that reconnects, it sends no command.
func (r *rack) logIn(target string, isid byte) *disk {
	r.t.Helper()
	h, err := wire.Open(r.t.Context(), r.Gateways[0].Address, wire.Login{Initiator: hostName, Target: target, ISID: [6]byte{0x80, 5: isid}})
	must(r.t, err)
	r.t.Cleanup(h.Close)
	h.Timeout = time.Minute
	return &disk{Host: h, t: r.t}
}

// ready clears the unit attentions of a LUN that must be present.
func (d *disk) ready() *disk {
	d.t.Helper()
	must(d.t, d.Ready())
	return d
}

// absent checks that a rescan, reads and writes all find no logical unit at LUN 0.
func (d *disk) absent(when string) {
	d.t.Helper()
	if luns := d.get(256, 0xA0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0); len(luns) > 8 && luns[9] == 0 {
		d.t.Errorf("%s: REPORT LUNS lists LUN 0", when)
	}
	if inquiry := d.get(36, 0x12, 0, 0, 0, 36, 0); inquiry[0] == 0 {
		d.t.Errorf("%s: INQUIRY finds a disk", when)
	}

	read, err := d.Do(cdb16(0x88, 0, 0, 8), 4096, nil)
	must(d.t, err)
	written := d.put(cdb16(0x8A, 0, 0, 8), bytes.Repeat([]byte{0xEE}, 4096))
	for _, err := range []error{read.Err(), written} {
		if err == nil || !strings.Contains(err.Error(), wire.Sense{Key: 5, ASC: 0x25}.String()) {
			d.t.Errorf("%s: got %v, want LOGICAL UNIT NOT SUPPORTED", when, err)
		}
	}
}

// newReuseRack starts a cluster with the volumes "old" and "new", and exports the first. It returns the target's name.
func newReuseRack(t *testing.T) (*rack, string) {
	t.Helper()
	r := newRack(t, "small open workers=0")
	r.volume("old", "16MiB")
	r.run("volume create new --size 16MiB")
	return r, targetPrefix + "old"
}

// TestReusedLUN: a host that has had a volume at a LUN reaches no other one there, until it has logged out.
func TestReusedLUN(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, target := newReuseRack(t)
		connected := r.logIn(target, 1).ready()
		connected.write(0, 1)
		away := r.logIn(target, 2).ready()
		away.Close()

		r.unexport("old")
		r.refused(fmt.Sprintf("target map %s new --lun 0", target), `had volume "old" at LUN 0`)
		r.run("target map %s new --lun 0 --force", target)
		for range 2 {
			_, err := connected.Next() // the Async Messages of the unmap and the map
			must(t, err)
		}
		connected.absent("after the map")
		r.logIn(target, 2).absent("after a lost connection")
		r.logIn(target, 1).absent("in a session that replaces another")
		r.script.Must("wait 30s ashlar target show %s 2>&1 | grep 'cannot use LUN 0'", target)

		r.unexport("old")
		r.run("target delete %s", target)
		r.restartMetaservers()
		r.script.Must("wait ashlar target create %s", target)
		r.run("target allow %s --no-chap --initiator %s", target, hostName)
		says(t, r.run("target map %s old 2>&1", target), "LUN 1:")
		r.run("target unmap --yes %s old", target)
		r.refused(fmt.Sprintf("target map %s old --lun 0", target), `had volume "new" at LUN 0`)
		r.run("target map %s old --lun 0 --force", target)
		back := r.logIn(target, 1).ready()
		back.holds(0, 1)

		r.unexport("old")
		r.run("target delete %s", target)
		r.run("target create %s", target)
		r.run("target allow %s --no-chap --initiator %s", target, hostName)
		r.run("target map %s new --lun 0 --force", target)
		stale := r.logIn(target, 1)
		stale.absent("after the target was created again")

		must(t, stale.Logout())
		r.logIn(target, 1).ready().holds(0, 0)
		r.logIn(target, 3).ready().holds(0, 0)
	})
}

// TestReusedLUNAfterRedirect: a host that logs out because the gateway has asked it to keeps its disks, and logs in again by itself.
func TestReusedLUNAfterRedirect(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, target := newReuseRack(t)
		host := r.logIn(target, 1).ready()
		r.unexport("old")
		r.run("target map %s new --lun 0 --force", target)
		r.run("target redirect %s --to 127.0.0.9:3260", target)
		for range 3 {
			_, err := host.Next() // the Async Messages of the unmap, the map and the redirect
			must(t, err)
		}
		must(t, host.Logout())
		r.run("target redirect %s --off", target)

		host = r.logIn(target, 1)
		host.absent("after a logout on request")
		must(t, host.Logout())
		r.logIn(target, 1).ready().holds(0, 0)
	})
}

// TestReusedLUNAfterRestore: without descriptions, older metadata gives a LUN its earlier volume once that is accepted.
func TestReusedLUNAfterRestore(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.DropDescriptions.Store(true)
		r.volume("old", "16MiB")
		r.run("volume create new --size 16MiB")
		target := targetPrefix + "old"
		r.run("metadata backup $DIR/records.gz")
		r.unexport("old")
		r.run("target map %s new --lun 0 --force", target)
		r.logIn(target, 1).ready().Close()

		r.loseUndescribed("records.gz")
		r.script.Must("wait ashlar volume list")
		r.wantState("old", metav1.VolumeState_VOLUME_STATE_DOUBTED)
		r.run("volume accept old")
		r.script.Must("wait ashlar target allow %s --no-chap --initiator %s.other", target, hostName)
		r.script.Must("sleep 10s")

		r.logIn(target, 1).absent("after the restore")
		r.logIn(target, 2).ready()
	})
}

// TestReusedLUNInConsole: the console reuses a LUN only when that is confirmed.
func TestReusedLUNInConsole(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, target := newReuseRack(t)
		r.unexport("old")
		console := r.startConsole("127.0.0.1:7490")

		form := url.Values{"do": {"map"}, "volume": {"new"}, "lun": {"0"}}
		says(t, console.submit("/target?iqn="+target, form), "at LUN 0", `name="reuse"`)
		if out := r.run("target show %s", target); strings.Contains(out, "LUN 0") {
			t.Errorf("the LUN was reused without a confirmation:\n%s", out)
		}

		form.Set("reuse", "on")
		console.submit("/target?iqn="+target, form)
		says(t, r.run("target show %s", target), "LUN 0")
	})
}

// TestGroupCreatedAgain: hosts cannot take a host group for an earlier one with the same short name.
func TestGroupCreatedAgain(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small workers=0 gateways=0")
		var first, second struct{ IQN string }
		r.decode("target create pool", &first)
		r.run("target delete pool")
		r.run("target create pool")
		r.decode("target show pool", &second)
		if first == second {
			t.Errorf("both groups are %s", first.IQN)
		}
	})
}
