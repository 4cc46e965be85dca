package san

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func dataRanges(t *testing.T, s *Source) (all []fill.Range) {
	t.Helper()
	for offset, end := int64(0), roundUp(s.size); offset < end; {
		ranges, next, err := s.Data(t.Context(), offset, end)
		must(t, err)
		if next <= offset || next > end {
			t.Fatalf("Data from %d to %d ends at %d", offset, end, next)
		}
		all, offset = append(all, ranges...), next
	}
	return all
}

func TestCopy(t *testing.T) {
	for _, c := range []struct {
		block int
		thick bool
		size  int64
	}{{512, false, 8*mib + 1536}, {512, true, 8*mib + 512}, {4096, false, 8 * mib}, {4096, true, 8 * mib}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			san := startSAN(t, cluster.TGTOptions{
				Size: c.size, BlockSize: c.block, Thick: c.thick,
				CHAPUser: "cluster", CHAPSecret: "hidden-secret-1", MutualUser: "san", MutualSecret: "hidden-secret-2",
			})
			san.write(mib, 3*mib+512)
			san.write(c.size-512, 512)
			want, err := os.ReadFile(san.Image)
			must(t, err)
			relay := san.relay()
			source := san.reserve()

			got, copied := make([]byte, roundUp(c.size)), int64(0)
			for _, r := range dataRanges(t, source) {
				for piece := range slices.Chunk(got[r.Offset:r.End()], fill.ReadMax) {
					piece[len(piece)-1] = 0xff
					must(t, source.Read(t.Context(), r.Offset, piece, fill.Background))
					r.Offset, copied = r.Offset+int64(len(piece)), copied+int64(len(piece))
				}
			}
			padded := append(slices.Clone(want), make([]byte, len(got)-len(want))...)
			if !bytes.Equal(got, padded) {
				t.Error("the copy differs from the LUN")
			}
			if all := copied == int64(len(got)); all != c.thick {
				t.Errorf("%d of %d bytes count as data", copied, len(got))
			}
			sum, err := source.Fingerprint(t.Context())
			if err != nil || !bytes.Equal(sum, partSums(padded)) {
				t.Errorf("fingerprint %x, %v", sum, err)
			}
			wantError(t, readBlock(t, source, roundUp(c.size)), "beyond the end")

			_, err = san.client.Server().Release(t.Context(), san.access)
			must(t, err)
			if after, err := os.ReadFile(san.Image); err != nil || !bytes.Equal(after, want) {
				t.Errorf("the LUN has changed (%v)", err)
			}
			relay.mu.Lock()
			defer relay.mu.Unlock()
			if sent := slices.Sorted(maps.Keys(relay.opcodes)); !bytes.Equal(sent, []byte{0x00, 0x12, 0x28, 0x5e, 0x5f, 0x9e}) {
				t.Errorf("the operation codes % x were sent", sent)
			}
		})
	}
}

// The hole has more than 2^32 blocks, and the last block needs READ (16).
func TestHugeHole(t *testing.T) {
	const size = 3 << 40
	san := startSAN(t, cluster.TGTOptions{Size: size})
	san.write(0, volumeBlock)
	last := san.write(size-volumeBlock, volumeBlock)
	source := san.reserve()
	ranges, total := dataRanges(t, source), int64(0)
	for _, r := range ranges {
		total += r.Length
	}
	if ranges[0].Offset != 0 || ranges[len(ranges)-1].End() != size || total > 2*blindSpan {
		t.Errorf("data ranges %v", ranges)
	}
	wantData(t, source, size-volumeBlock, last)
	before, err := source.Fingerprint(t.Context())
	must(t, err)
	san.write(size-mib, 1)
	if after, err := source.Fingerprint(t.Context()); err != nil || bytes.Equal(before, after) {
		t.Errorf("the fingerprint misses a write to the last MiB (%v)", err)
	}
}

func TestOtherInitiator(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	host, source := san.oldHost(), san.reserve()
	if r, w := host.read(), host.write(); r != wire.ReservationConflict || w != wire.ReservationConflict {
		t.Errorf("status %#x of the old host's READ, and %#x of its WRITE", r, w)
	}
	before, err := source.Fingerprint(t.Context())
	must(t, err)
	// tgt lets WRITE SAME pass a reservation.
	if status := host.status([]byte{0x41, 8: 1, 9: 0}, 0, bytes.Repeat([]byte{1}, 512)); status == wire.Good {
		if after, err := source.Fingerprint(t.Context()); err != nil || bytes.Equal(before, after) {
			t.Errorf("the fingerprint misses a WRITE SAME (%v)", err)
		}
	}

	host.register(7)
	_, err = source.Reserved(t.Context())
	for _, err := range []error{err, readBlock(t, source, 0), source.Reserve(t.Context())} {
		wantError(t, err, "key 0x7")
		if !errors.Is(err, fill.ErrChanged) {
			t.Errorf("%v does not stop the fill", err)
		}
	}
	_, err = san.client.Server().Release(t.Context(), san.access)
	wantError(t, err, "key 0x7")

	host.register(0)
	must(t, readBlock(t, source, 0))
	for range 2 {
		_, err = san.client.Server().Release(t.Context(), san.access)
		must(t, err)
	}
	if status := host.write(); status != wire.Good {
		t.Errorf("status %#x of a WRITE after the release", status)
	}
	wantError(t, readBlock(t, source, 0), "lost its reservation")
	if r, err := (unit{&login{host: host.Host}, san.LUN}).reservation(t.Context(), testKey); err != nil || r.registered {
		t.Errorf("after the release: %+v, %v", r, err)
	}
}

func TestRestart(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	data := san.write(0, mib)
	source := san.reserve()
	other := open(t, NewClient("worker-2"), source.want)
	wantData(t, other, 0, data)
	before, err := source.Fingerprint(t.Context())
	must(t, err)

	must(t, san.Stop())
	err = readBlock(t, source, 0)
	wantError(t, err, san.URL()+": cannot connect")
	if errors.Is(err, fill.ErrChanged) || errors.Is(err, fill.ErrUnreadable) {
		t.Errorf("%v is not retried", err)
	}
	must(t, san.Start(t.Context()))
	wantError(t, readBlock(t, other, 0), "lost its reservation")
	if reserved, err := source.Reserved(t.Context()); reserved || err != nil {
		t.Fatalf("reserved %v, %v", reserved, err)
	}
	if after, err := source.Fingerprint(t.Context()); err != nil || !bytes.Equal(before, after) {
		t.Fatalf("another fingerprint after the restart (%v)", err)
	}
	must(t, source.Reserve(t.Context()))
	if reserved, err := source.Reserved(t.Context()); !reserved || err != nil {
		t.Fatalf("reserved %v, %v", reserved, err)
	}
	wantData(t, other, 0, data)
	if status := san.oldHost().write(); status != wire.ReservationConflict {
		t.Errorf("status %#x of the old host's WRITE", status)
	}
}

// The login stays open while the LUN is replaced.
func TestAnotherLUN(t *testing.T) {
	for name, c := range map[string]struct {
		size    int64
		params  string
		want    string
		changed bool
	}{
		"serial number": {8 * mib, "scsi_sn=other", "another serial number", true},
		"designator":    {8 * mib, "scsi_id=other", "another serial number or designator", true},
		"size":          {9 * mib, "thin_provisioning=1", "9437184 bytes", true},
		"only the data": {8 * mib, "thin_provisioning=1", "lost its reservation", false},
	} {
		t.Run(name, func(t *testing.T) {
			san := startSAN(t, cluster.TGTOptions{})
			source := san.reserve()
			must(t, readBlock(t, source, 0))
			san.admin("--mode logicalunit --op delete --tid 1 --lun 1")
			must(t, os.Truncate(san.Image, c.size))
			san.admin("--mode logicalunit --op new --tid 1 --lun 1 -b " + san.Image)
			san.admin("--mode logicalunit --op update --tid 1 --lun 1 --params " + c.params)
			err := readBlock(t, source, 0)
			wantError(t, err, c.want)
			if errors.Is(err, fill.ErrChanged) != c.changed {
				t.Errorf("%v: stops the fill: want %v", err, c.changed)
			}
		})
	}
}

func TestNoReservation(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	data, relay := san.write(0, volumeBlock), san.relay()
	relay.set(func(cdb []byte, p *wire.PDU) {
		if cdb[0] == 0x5e && p.Opcode() == wire.OpDataIn {
			fail(p, illegalRequest, 0x20, 0)
		}
	})
	_, err := san.client.Server().Reserve(t.Context(), san.access)
	wantError(t, err, "--no-reservation")
	lun := sourceOf(san.access, san.scan(san.access).GetLuns()[0])
	lun.NoReservation = true
	source := open(t, san.client, lun)
	wantData(t, source, 0, data)
	if reserved, err := source.Reserved(t.Context()); !reserved || err != nil {
		t.Errorf("reserved %v, %v", reserved, err)
	}
	san.admin("--mode logicalunit --op update --tid 1 --lun 1 --params scsi_sn=other")
	if err := readBlock(t, source, 0); !errors.Is(err, fill.ErrChanged) {
		t.Errorf("a read with another serial number: %v", err)
	}
	relay.mu.Lock()
	defer relay.mu.Unlock()
	if relay.opcodes[0x5f] {
		t.Error("PERSISTENT RESERVE OUT was sent")
	}
}

func TestMediumError(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{Size: mib})
	data := san.write(0, mib)
	source := san.reserve()
	const end = mib - 3*volumeBlock
	must(t, os.Truncate(san.Image, end)) // tgt reports a short read of its file as a medium error
	if err := readBlock(t, source, end); !errors.Is(err, fill.ErrUnreadable) {
		t.Errorf("a read of a bad block: %v", err)
	}
	wantData(t, source, 0, data[:end])
	if sum, err := source.Fingerprint(t.Context()); err != nil || !bytes.Equal(sum, make([]byte, fill.PartSumSize)) {
		t.Errorf("fingerprint %x, %v", sum, err)
	}
}

func TestFaultyReads(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	data, relay := san.write(0, volumeBlock), san.relay()
	source := san.reserve()
	for want, fault := range map[string]func(*wire.PDU){
		"returned 3584 of 4096":    func(p *wire.PDU) { p.Data = p.Data[:3584] },
		"returned 3072 of 4096":    func(p *wire.PDU) { p.BHS[1] |= wire.Underflow; p.Put32(44, 1024) },
		"returned 0 of 4096":       func(p *wire.PDU) { fail(p, recoveredError, 0x17, 0) },
		"4096 bytes were expected": func(p *wire.PDU) { p.Data = append(p.Data, p.Data...) },
		"data segment of":          func(p *wire.PDU) { p.Data = make([]byte, segmentMax+4) },
		"at offset 512 after 0":    func(p *wire.PDU) { p.Data = p.Data[512:]; p.Put32(40, 512) },
		"04/44/00":                 func(p *wire.PDU) { fail(p, 4, 0x44, 0) },
		"06/29/00":                 func(p *wire.PDU) { fail(p, unitAttention, 0x29, 0) },
		"another controller":       func(p *wire.PDU) { fail(p, notReady, ascNotReady, 0x0b) },
	} {
		relay.set(func(cdb []byte, p *wire.PDU) {
			if cdb[0] == 0x28 && p.Opcode() == wire.OpDataIn {
				fault(p)
			}
		})
		err := readBlock(t, source, 0)
		wantError(t, err, want)
		if errors.Is(err, fill.ErrUnreadable) || errors.Is(err, fill.ErrChanged) {
			t.Errorf("%v is not retried", err)
		}
		relay.response.Store(nil)
		wantData(t, source, 0, data)
	}
}

func TestFalseHoles(t *testing.T) {
	const getLBAStatus, readCapacity = "\x9e\x12", "\x9e\x10"
	for name, c := range map[string]struct {
		command string
		fault   func(*wire.PDU)
	}{
		"no zeroes in holes": {readCapacity, func(p *wire.PDU) { p.Data[14] &^= 0x40 }},
		"unsupported":        {getLBAStatus, func(p *wire.PDU) { fail(p, illegalRequest, 0x24, 0) }},
		"empty":              {getLBAStatus, func(p *wire.PDU) { p.Data = p.Data[:4] }},
		"data as a hole":     {getLBAStatus, func(p *wire.PDU) { p.Data[8+12] = deallocated }},
	} {
		t.Run(name, func(t *testing.T) {
			san := startSAN(t, cluster.TGTOptions{})
			san.write(0, mib)
			san.relay().set(func(cdb []byte, p *wire.PDU) {
				if string(cdb[:2]) == c.command && p.Opcode() == wire.OpDataIn {
					c.fault(p)
				}
			})
			if got := dataRanges(t, san.reserve()); !slices.Equal(got, []fill.Range{{Length: 8 * mib}}) {
				t.Errorf("data ranges %v", got)
			}
		})
	}
}

func TestUrgentReadDoesNotWait(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	data, relay := san.write(0, volumeBlock), san.relay()
	source := san.reserve()
	var held atomic.Int32
	relay.set(func(cdb []byte, p *wire.PDU) {
		if cdb[0] == 0x28 && be.Uint32(cdb[2:]) != 0 {
			held.Add(1)
			<-t.Context().Done()
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	var reads sync.WaitGroup
	for range 8 {
		reads.Go(func() {
			if err := source.Read(ctx, mib, make([]byte, volumeBlock), fill.Background); !errors.Is(err, context.Canceled) {
				t.Errorf("a canceled read: %v", err)
			}
		})
	}
	testenv.Eventually(t, "the background uses its logins", func() bool { return held.Load() == loginsMax-1 })
	wantData(t, source, 0, data)
	cancel()
	reads.Wait()
	wantData(t, source, 0, data)
}

func TestLUNsShareLogins(t *testing.T) {
	san := startSAN(t, cluster.TGTOptions{})
	for n := 2; n <= 100; n++ {
		san.addLUN(strconv.Itoa(n+200), "") // from 256 on, the address has another format
	}
	target := san.at("/" + san.Target)
	reply, err := san.client.Server().Reserve(t.Context(), target)
	if err != nil || len(reply.GetLuns()) != 100 {
		t.Fatalf("%d LUNs, %v", len(reply.GetLuns()), err)
	}
	logins := func() int { return strings.Count(san.admin("--mode conn --op show --tid 1"), "Session:") }
	var reads sync.WaitGroup
	var sources []*Source
	for _, lun := range reply.GetLuns() {
		source, err := san.client.Open(sourceOf(target, lun))
		must(t, err)
		sources = append(sources, source)
		reads.Go(func() {
			if err := readBlock(t, source, 0); err != nil {
				t.Error(err)
			}
		})
	}
	reads.Wait()
	if n := logins(); n < 1 || n > loginsMax {
		t.Errorf("%d logins", n)
	}
	for _, source := range sources {
		source.Close()
	}
	testenv.Eventually(t, "the logins end", func() bool { return logins() == 0 })
}

// partSums returns the fingerprint of a LUN that is small enough to be covered whole.
func partSums(data []byte) (sums []byte) {
	for part := range slices.Chunk(data, mib) {
		sum := sha256.Sum256(part)
		sums = append(sums, sum[:fill.PartSumSize]...)
	}
	return sums
}
