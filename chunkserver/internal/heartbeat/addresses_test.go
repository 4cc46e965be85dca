package heartbeat

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

type addressMap = map[layout.ChunkserverID]string

// addressRig is a Beat whose metaserver responds with addresses.
type addressRig struct {
	*Beat
	t      *testing.T
	server *fakeMeta
	fs     vfs.FS
	// used is the last list that Config.Addresses got.
	used addressMap
}

func newAddressRig(t *testing.T) *addressRig {
	b, m, _, fs := newBeat(t)
	r := &addressRig{Beat: b, t: t, server: m, fs: fs}
	b.cfg.Addresses = func(a addressMap) { r.used = a }
	return r
}

// respond sets the metaserver's response.
func (r *addressRig) respond(sum uint64, listed addressMap) {
	r.server.reply = &metav1.ChunkserverHeartbeatReply{AddressesSum: sum}
	for id, a := range listed {
		r.server.reply.Addresses = append(r.server.reply.Addresses, &metav1.ChunkserverAddress{Id: uint64(id), Address: a})
	}
}

// expect sends a heartbeat. It checks the addresses in use and on disk, and the checksum of the next heartbeat.
func (r *addressRig) expect(sum uint64, want addressMap) {
	r.t.Helper()
	if _, err := r.beat(); err != nil {
		r.t.Fatal(err)
	}
	i, err := OpenIdentity(r.fs, "d")
	if err != nil {
		r.t.Fatal(err)
	}
	if !maps.Equal(i.Addresses(), want) || !maps.Equal(r.used, want) {
		r.t.Fatalf("the %d stored or the %d used addresses are not the expected %d", len(i.Addresses()), len(r.used), len(want))
	}
	if got := r.report().GetAddressesSum(); got != sum {
		r.t.Fatalf("the next heartbeat has the checksum %d, want %d", got, sum)
	}
}

// TestAddressChanges: changes add to the list, whichever release sends them, and are stored although they come only once.
func TestAddressChanges(t *testing.T) {
	r := newAddressRig(t)
	r.respond(11, addressMap{1: "a:1", 2: "b:1"})
	r.expect(11, addressMap{1: "a:1", 2: "b:1"})

	r.respond(12, addressMap{2: "moved:1", 3: "c:1"})
	r.stores = nil // the disk is busy
	if _, err := r.once(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.respond(12, nil)
	r.expect(12, addressMap{1: "a:1", 2: "moved:1", 3: "c:1"})

	r.respond(0, addressMap{1: "a:1", 2: "b:1"}) // no sum, with restored metadata that lacks a chunkserver
	r.expect(0, addressMap{1: "a:1", 2: "b:1", 3: "c:1"})
}

// TestKnownAddressesAreNotStored: otherwise every heartbeat would wait for the disk. That includes one that is too long.
func TestKnownAddressesAreNotStored(t *testing.T) {
	r := newAddressRig(t)
	r.respond(0, addressMap{1: "a:1", 2: strings.Repeat("a", addressMax+1)})
	r.expect(0, addressMap{1: "a:1"})
	if r.addresses.update(r.server.reply) || r.addresses.unstored() {
		t.Error("the same response counts as a change")
	}
}

// TestKeepsAllAddresses: the directory keeps each address of the largest cluster, also after chunkservers were replaced.
// Only a whole list makes it forget one.
func TestKeepsAllAddresses(t *testing.T) {
	const largest = layout.ChunkserversMax
	r := newAddressRig(t)
	listed := addressMap{}
	for id := range layout.ChunkserverID(largest) {
		listed[id+1] = fmt.Sprintf("host-%d:7500", id)
	}
	r.respond(11, listed)
	r.expect(11, listed)

	listed[largest+1] = "new:7500"
	r.respond(12, addressMap{largest + 1: "new:7500"})
	r.expect(0, listed)

	delete(listed, 5)
	r.respond(12, listed)
	r.expect(12, listed)
}
