package scenario

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// TestCopyOffload: data is copied between volumes without passing the host, and only between volumes that the host sees. A
// token is valid at each gateway, until its source is written through any of them.
func TestCopyOffload(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const length, written = 12 * mib, 5 * mib
		const target, hiddenTarget, neighbor = targetPrefix + "copy", targetPrefix + "hidden", hostName + "-2"
		r := newRack(t, threeDisks, "gateways=2")
		for _, name := range []string{"source", "destination", "hidden"} {
			r.script.Must("wait ashlar volume create %s --size 64MiB", name)
		}
		r.run("target create %s", target)
		r.run("target map %s --lun 0 --volume source", target)
		r.run("target map %s --lun 1 --volume destination", target)
		r.run("target allow %s --no-chap --initiator %s", target, hostName)
		r.run("target allow %s --no-chap --initiator %s", target, neighbor)
		r.run("target create %s", hiddenTarget)
		r.run("target map %s --lun 0 --volume hidden", hiddenTarget)
		r.run("target allow %s --no-chap --initiator %s", hiddenTarget, neighbor)
		logIn := func(gateway int, target, host string, lun uint16) *disk {
			return r.diskAt(gateway, lun, wire.Login{Initiator: host, Target: target, ISID: [6]byte{0x80, 5: byte(lun + 1)}})
		}
		source := logIn(0, target, hostName, 0)
		destination := logIn(0, target, hostName, 1)
		neighborSource := logIn(1, target, neighbor, 0)
		neighborDestination := logIn(1, target, neighbor, 1)
		hidden := logIn(1, hiddenTarget, neighbor, 0)

		data := make([]byte, length)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data[:written])
		for at := 0; at < written; at += mib {
			must(t, source.put(cdb16(0x8A, 0, uint64(at/512), mib/512), data[at:at+mib]))
		}
		copied := func(what string, lba uint64) {
			t.Helper()
			for at := 0; at < length; at += mib {
				got := neighborDestination.get(mib, cdb16(0x88, 0, lba+uint64(at/512), mib/512)...)
				if !bytes.Equal(got, data[at:at+mib]) {
					t.Fatalf("%s: other data in MiB %d", what, at/mib)
				}
			}
		}
		xcopyTo := func(lba uint64) (cdb, list []byte) {
			const destinationLBA = 100 // the field's offset in the list
			cdb, list = xcopy(source, destination, length)
			binary.BigEndian.PutUint64(list[destinationLBA:], lba)
			return cdb, list
		}
		must(t, source.put(xcopyTo(7)))
		copied("EXTENDED COPY", 7)
		must(t, destination.put(xcopyTo(24576)))
		copied("EXTENDED COPY sent to the destination", 24576)
		wantSense(t, source.put(xcopy(hidden, destination, length)), "0a/0d/02")
		wantSense(t, source.put(xcopy(source, hidden, length)), "0a/0d/02")

		token := source.populateToken(length)
		must(t, destination.writeUsingToken(token, 65536, length))
		copied("WRITE USING TOKEN", 65536)
		must(t, neighborDestination.writeUsingToken(token, 98304, length))
		copied("WRITE USING TOKEN at another gateway", 98304)
		wantSense(t, destination.writeUsingToken(hidden.populateToken(length), 0, length), "05/23/04")

		// A write through the other gateway revokes the token. Later, it is unknown.
		must(t, neighborSource.put(cdb16(0x8A, 0, 3, 1), data[:512]))
		wantSense(t, destination.writeUsingToken(token, 65536, length), "05/23/06")
		wantSense(t, neighborDestination.writeUsingToken(token, 65536, length), "05/23/06")
		copied("WRITE USING TOKEN that was refused", 65536)
		wantSense(t, destination.writeUsingToken(token, 65536, length), "05/23/04")
	})
}
