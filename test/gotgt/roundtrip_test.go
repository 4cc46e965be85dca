//go:build !race

package gotgt

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/gotgt"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	sector     = 512
	block      = 4096
	chunk      = 16 << 20
	volumeSize = 5 << 30

	volumeName    = "disk"
	initiatorName = "iqn.2026-11.dev.ashlar.test:gotgt-hosts"
)

// rig is a volume with two ways to it: gotgt, and ashlar's gateway.
type rig struct {
	t       *testing.T
	cluster *testcluster.Cluster
	gotgt   *bridge
	gateway *testcluster.Host
	random  *rand.ChaCha8
}

// TestRoundTrip has several steps, because gotgt runs only once in a process.
func TestRoundTrip(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		b := newBridge(t)
		cfg := testcluster.Small()
		cfg.Workers = 0
		testcluster.Test(t, cfg, func(t *testing.T, c *testcluster.Cluster) {
			c.CreateVolume(volumeName, volumeSize)
			r := &rig{t: t, cluster: c, gotgt: b, gateway: c.Attach(volumeName), random: rand.NewChaCha8([32]byte{})}
			r.connect()
			r.readAndWrite()
			r.unmap()
			r.invalidCommands()
			r.oversizedTransfers()
			r.lostQuorum()
			r.unbind()
		})
	})
}

// connect checks that only an allowed initiator opens the volume, and starts gotgt.
func (r *rig) connect() {
	t := r.t
	identity, err := trust.Open(r.cluster.AddMachine().IdentityDir, trust.Gateway, nil)
	must(t, err)
	cfg := gotgt.Config{
		Metaservers: r.cluster.MetaAddresses(), Identity: identity, Gateway: "gotgt", Volume: volumeName, Initiator: initiatorName,
	}
	if _, err := gotgt.Connect(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "allows the initiator") {
		t.Fatalf("an initiator that no target allows: %v", err)
	}

	_, err = r.cluster.Admin.BindVolume(t.Context(), &metav1.BindVolumeRequest{
		Volume: volumeName, Host: "gotgt", Initiator: initiatorName, Credentials: &metav1.BindingCredentials{}, Shared: true,
	})
	must(t, err)
	volume, err := gotgt.Connect(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { must(t, volume.Close()) })
	must(t, r.gotgt.start(volume.BackingStore()))

	size, err := r.gotgt.capacity()
	if err != nil || size != volumeSize {
		t.Fatalf("capacity %d, %v", size, err)
	}
}

func (r *rig) readAndWrite() {
	// This write needs several R2Ts, crosses a chunk boundary, and covers only a part of its first and last block.
	const offset = chunk - 40*block
	want := make([]byte, 100*block)
	data := r.data(len(want) - 4*sector)
	copy(want[3*sector:], data)
	must(r.t, r.gotgt.write(data, offset+3*sector))
	must(r.t, r.gotgt.sync())
	r.expect(offset, want)

	data = r.data(sector)
	copy(want[5*sector:], data)
	_, err := r.gateway.WriteAt(data, offset+5*sector)
	must(r.t, err)
	r.expect(offset+sector, want[sector:7*sector])
}

func (r *rig) unmap() {
	want := r.data(4 * block)
	must(r.t, r.gotgt.write(want, 0))
	must(r.t, r.gotgt.unmap(sector, 3*block))
	clear(want[block : 3*block]) // partial blocks keep their data
	r.expect(0, want)

	// The length of this range in bytes does not fit in 32 bits.
	must(r.t, r.gotgt.write(r.data(block), volumeSize-block))
	must(r.t, r.gotgt.unmap(1<<30, volumeSize-1<<30))
	r.expect(volumeSize-block, make([]byte, block))
}

func (r *rig) invalidCommands() {
	want := r.data(2 * sector)
	must(r.t, r.gotgt.write(want, 0))

	outOfRange := sense{key: 0x05, asc: 0x21}
	r.expectSense("a read beyond the end", r.gotgt.read(make([]byte, sector), volumeSize), outOfRange)
	r.expectSense("an unmap beyond the end", r.gotgt.unmap(0, volumeSize+sector), outOfRange)

	writeSame := &initiator.Command{CDB: [16]byte{0: 0x93, 13: 2}, Out: r.data(sector)}
	r.expectSense("WRITE SAME", r.gotgt.do(writeSame), sense{key: 0x05, asc: 0x20})
	tooLittle := &initiator.Command{CDB: [16]byte{0: 0x8a, 13: 2}, Out: r.data(sector)}
	r.expectSense("a write with too little data", r.gotgt.do(tooLittle), sense{key: 0x05, asc: 0x24})
	r.expect(0, want)

	tooMuch := &initiator.Command{CDB: [16]byte{0: 0x8a, 13: 1}, Out: r.data(2 * sector)}
	must(r.t, r.gotgt.do(tooMuch))
	copy(want, tooMuch.Out[:sector])
	r.expect(0, want)
}

// oversizedTransfers sends commands for 4 GiB, whose length in bytes gotgt would take for 0.
func (r *rig) oversizedTransfers() {
	invalidField := sense{key: 0x05, asc: 0x24}
	write16 := &initiator.Command{CDB: [16]byte{0: 0x8a, 11: 0x80}, Out: r.data(sector)}
	r.expectSense("WRITE (16) of 4 GiB", r.gotgt.do(write16), invalidField)
	read12 := &initiator.Command{CDB: [16]byte{0: 0xa8, 7: 0x80}, In: make([]byte, sector)}
	r.expectSense("READ (12) of 4 GiB", r.gotgt.do(read12), invalidField)
}

// lostQuorum checks that commands time out without a quorum, and succeed again afterwards.
func (r *rig) lostQuorum() {
	lost := r.cluster.Chunkservers[:2]
	for _, c := range lost {
		c.Kill()
	}
	timeout := sense{key: 0x0b, asc: 0x2e, ascq: 0x02}
	r.expectSense("a write without a quorum", r.gotgt.write(r.data(block), 0), timeout)
	r.expectSense("a read without a quorum", r.gotgt.read(make([]byte, block), 0), timeout)

	for _, c := range lost {
		c.Start()
	}
	r.cluster.AwaitHealthy(2 * time.Minute) // so the gateway gotgt is up as well
	want := r.data(block)
	must(r.t, r.gotgt.write(want, 0))
	r.expect(0, want)
}

// unbind checks that another host's loss of access leaves gotgt working, and that its own loss fails its commands.
func (r *rig) unbind() {
	r.gateway.Logout()
	_, err := r.cluster.Admin.UnbindVolume(r.t.Context(), &metav1.UnbindVolumeRequest{Volume: volumeName, Host: "host-1", Confirmed: new(true)})
	must(r.t, err)
	must(r.t, r.gotgt.write(r.data(block), 0))

	_, err = r.cluster.Admin.UnbindVolume(r.t.Context(), &metav1.UnbindVolumeRequest{Volume: volumeName, Host: "gotgt", Confirmed: new(true)})
	must(r.t, err)
	gone := sense{key: 0x05, asc: 0x25}
	r.expectSense("a read without access", r.gotgt.read(make([]byte, block), 0), gone)
	r.expectSense("a write without access", r.gotgt.write(r.data(block), 0), gone)
	r.expectSense("an unmap without access", r.gotgt.unmap(0, block), gone)
}

func (r *rig) data(length int) []byte {
	data := make([]byte, length)
	r.random.Read(data)
	return data
}

// expect reads a range through gotgt and through the gateway.
func (r *rig) expect(offset int64, want []byte) {
	r.t.Helper()
	got := r.data(len(want))
	must(r.t, r.gotgt.read(got, offset))
	if !bytes.Equal(got, want) {
		r.t.Fatalf("gotgt reads wrong data in the %d bytes at %d", len(want), offset)
	}
	got = r.data(len(want))
	_, err := r.gateway.ReadAt(got, offset)
	must(r.t, err)
	if !bytes.Equal(got, want) {
		r.t.Fatalf("the gateway reads wrong data in the %d bytes at %d", len(want), offset)
	}
}

type sense struct{ key, asc, ascq byte }

// expectSense checks that a command has ended with CHECK CONDITION and the given sense data.
func (r *rig) expectSense(command string, err error, s sense) {
	r.t.Helper()
	want := &initiator.StatusError{Status: initiator.StatusCheckCondition, Key: s.key, ASC: s.asc, ASCQ: s.ascq}
	if got, ok := errors.AsType[*initiator.StatusError](err); !ok || *got != *want {
		r.t.Fatalf("%s: got %v, want %v", command, err, want)
	}
}
