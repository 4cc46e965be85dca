package scenario

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/naa"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// disk is a session at the target of one volume, with blocks of 512 bytes.
type disk struct {
	*wire.Host
	t   *testing.T
	naa []byte
}

// protect makes the target of a volume require a CHAP secret.
func (r *rack) protect(name, secret string) {
	r.t.Helper()
	_, err := r.Admin.AllowInitiator(r.t.Context(), &metav1.AllowInitiatorRequest{
		Iqn: targetPrefix + name, Initiator: &metav1.Initiator{Name: hostName, ChapUser: "user", ChapSecret: secret},
	})
	must(r.t, err)
}

// disk logs in to the target of a volume at the first gateway.
func (r *rack) disk(name, host, secret string, isid byte) *disk {
	r.t.Helper()
	return r.diskAt(0, 0, wire.Login{Initiator: host, Target: targetPrefix + name, ISID: [6]byte{0x80, 5: isid}, User: "user", Secret: secret})
}

// diskAt logs in at a gateway, and uses the given LUN.
func (r *rack) diskAt(gateway int, lun uint16, login wire.Login) *disk {
	r.t.Helper()
	h, err := wire.Open(r.t.Context(), r.Gateways[gateway].Address, login)
	must(r.t, err)
	r.t.Cleanup(h.Close)
	h.LUN = wire.LUN(lun)
	h.Timeout = time.Minute
	must(r.t, h.Ready())
	d := &disk{Host: h, t: r.t}
	d.naa = d.get(255, 0x12, 1, 0x83, 0, 255, 0)[8:24]
	return d
}

// get runs a command that must succeed, and returns its data.
func (d *disk) get(n int, cdb ...byte) []byte {
	d.t.Helper()
	result, err := d.Do(cdb, n, nil)
	must(d.t, errors.Join(err, result.Err()))
	return result.Data
}

// put runs a command with data, and returns its status.
func (d *disk) put(cdb, data []byte) error {
	d.t.Helper()
	result, err := d.Do(cdb, 0, data)
	must(d.t, err)
	return result.Err()
}

func cdb16(op, action byte, lba uint64, length uint32) []byte {
	return append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64([]byte{op, action}, lba), length), 0, 0)
}

func (d *disk) write(off int64, value byte) {
	d.t.Helper()
	must(d.t, d.put(cdb16(0x8A, 0, uint64(off/512), 8), bytes.Repeat([]byte{value}, 4096)))
}

func (d *disk) holds(off int64, value byte) {
	d.t.Helper()
	if got := d.get(4096, cdb16(0x88, 0, uint64(off/512), 8)...); !bytes.Equal(got, bytes.Repeat([]byte{value}, 4096)) {
		d.t.Errorf("the block at %d holds %d, want %d", off, got[0], value)
	}
}

// xcopy returns an EXTENDED COPY of the first bytes of a volume.
func xcopy(from, to *disk, length uint32) (cdb, list []byte) {
	list = make([]byte, 16+2*32+32)
	list[3] = 2 * 32
	list[11] = 32
	for i, d := range []*disk{from, to} {
		copy(list[16+32*i:], append([]byte{0xE4, 0, 0, 0, 1, 3, 0, 16}, d.naa...))
	}
	copy(list[80:], binary.BigEndian.AppendUint32([]byte{0x0A, 0, 0, 0x1C, 0, 0, 0, 1}, length))
	return cdb16(0x83, 0, 0, uint32(len(list))), list
}

// populateToken returns a token for the first bytes of the volume.
func (d *disk) populateToken(length uint32) []byte {
	d.t.Helper()
	ranges := make([]byte, 32)
	ranges[1] = 30
	ranges[15] = 16
	binary.BigEndian.PutUint32(ranges[24:], length/512)
	must(d.t, d.put(cdb16(0x83, 0x10, 1, 32), ranges))
	return d.get(550, cdb16(0x84, 7, 1<<32, 550)...)[38:]
}

// writeUsingToken writes the first bytes of a token's data at an LBA.
func (d *disk) writeUsingToken(token []byte, lba uint64, length uint32) error {
	d.t.Helper()
	list := make([]byte, 536+16)
	binary.BigEndian.PutUint16(list, uint16(len(list)-2))
	copy(list[16:], token)
	list[535] = 16
	binary.BigEndian.PutUint64(list[536:], lba)
	binary.BigEndian.PutUint32(list[544:], length/512)
	return d.put(cdb16(0x83, 0x11, 1, uint32(len(list))), list)
}

// odx copies the first 4 KiB of a volume to d with a token.
func (d *disk) odx(from *disk) error { return d.writeUsingToken(from.populateToken(4096), 0, 4096) }

func wantSense(t *testing.T, err error, sense string) {
	t.Helper()
	if s, ok := errors.AsType[*wire.StatusError](err); !ok || s.Sense.String() != sense {
		t.Errorf("got %v, want sense %s", err, sense)
	}
}

// TestCopyBetweenTargets: a copy can do on the volume of another target what a login with the same credentials could.
func TestCopyBetweenTargets(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const secret, otherSecret = "0123456789ab", "ba9876543210"
		r := newRack(t, threeDisks)
		for name, s := range map[string]string{"own": secret, "same": secret, "other": otherSecret} {
			r.volume(name, "64M")
			r.protect(name, s)
		}
		own := r.disk("own", hostName, secret, 1)
		same := r.disk("same", hostName, secret, 2)
		other := r.disk("other", hostName, otherSecret, 3)

		own.write(0, 1)
		must(t, own.put(xcopy(own, same, 4096)))
		same.holds(0, 1)
		same.write(0, 2)
		must(t, own.odx(same))
		own.holds(0, 2)

		other.write(0, 3)
		wantSense(t, own.put(xcopy(own, other, 4096)), "0a/0d/02")
		wantSense(t, own.put(xcopy(other, own, 4096)), "0a/0d/02")
		wantSense(t, own.odx(other), "05/23/04")
		other.holds(0, 3)
		own.holds(0, 2)

		// The reservation of another initiator port excludes the copy. That of its own port does not.
		reserve := []byte{0x16, 0, 0, 0, 0, 0}
		release := []byte{0x17, 0, 0, 0, 0, 0}
		own.write(0, 4)
		same.get(0, reserve...)
		wantSense(t, own.put(xcopy(own, same, 4096)), "0a/0d/01")
		same.holds(0, 2)
		same.get(0, release...)
		twin := r.disk("same", hostName, secret, 1)
		twin.get(0, reserve...)
		must(t, own.put(xcopy(own, same, 4096)))
		twin.holds(0, 4)
		twin.get(0, release...)

		// From here on, the host has no session at the other target.
		must(t, errors.Join(same.Logout(), twin.Logout()))
		r.unexport("same")
		r.run("target map %ssame --lun 0 --volume same --read-only", targetPrefix)
		own.write(0, 5)
		wantSense(t, own.put(xcopy(own, same, 4096)), "0a/27/00")
		must(t, own.put(xcopy(same, own, 4096)))
		own.holds(0, 4)
		r.unexport("same")
		r.run("target map %ssame --lun 0 --volume same", targetPrefix)

		r.run("volume limit same --bandwidth 10M --burst 1s")
		began := time.Now()
		for range 4 {
			must(t, own.put(xcopy(own, same, 16*mib)))
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("64 MiB took %v at 10 MiB/s", took)
		}

		// Access is revoked while a copy waits for the limit.
		own.write(0, 6)
		cdb, list := xcopy(own, same, 16*mib)
		tag, err := own.Start(cdb, 0, list)
		must(t, err)
		r.run("target deny --yes %ssame --initiator %s", targetPrefix, hostName)
		result, err := own.Finish(tag, list)
		must(t, err)
		wantSense(t, result.Err(), "0a/0d/02")
		r.protect("same", secret)
		r.disk("same", hostName, secret, 2).holds(0, 4)
		must(t, own.put(xcopy(own, same, 4096)))
	})
}

// unmap unmaps a range as Windows does: one command at a time, each as long as the logical unit allows.
func (d *disk) unmap(off, length int64) {
	d.t.Helper()
	most := 512 * int64(binary.BigEndian.Uint32(d.get(255, 0x12, 1, 0xB0, 0, 255, 0)[20:]))
	for end := off + length; off < end; off += most {
		list := binary.BigEndian.AppendUint64([]byte{0, 22, 0, 16, 0, 0, 0, 0}, uint64(off/512))
		list = binary.BigEndian.AppendUint64(list, uint64(min(most, end-off)/512)<<32)
		must(d.t, d.put([]byte{0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0}, list))
	}
}

// TestUnmapSkipsEmptyChunks: a quick format waits for no disk where a volume is empty, and misses no data.
func TestUnmapSkipsEmptyChunks(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		const size, far = 1 << 40, 700<<30 + 8192
		r := newRack(t, threeDisks)
		r.volume("base", "1T")
		base := r.disk("base", hostName, "", 1)
		if !naa.HasLargeUnmap([16]byte(base.naa)) {
			t.Errorf("the NAA %x of a new volume is not marked", base.naa)
		}
		base.write(far, 1)
		r.run("volume snapshot create base --name s")
		r.run("volume clone base@s clone")
		r.export("clone")
		clone := r.disk("clone", hostName, "", 1)
		clone.write(0, 2)
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(20 * time.Millisecond)
		}
		for _, d := range []*disk{base, clone} {
			d.holds(far, 1)
			began := time.Now()
			d.unmap(0, size)
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("1 TiB took %v", took)
			}
			d.holds(0, 0)
			d.holds(far, 0)
		}
	})
}

// TestUnmapFollowsPendingWrite: a host is powered off while its write to an empty chunk waits for the disks. That write must
// not reappear after its successor's UNMAP.
func TestUnmapFollowsPendingWrite(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const successor = hostName + "-2"
		r := newRack(t, threeDisks)
		r.volume("db", "16M")
		r.run("target allow %sdb --no-chap --initiator %s", targetPrefix, successor)
		first := r.disk("db", hostName, "", 1)
		second := r.disk("db", successor, "", 1)
		first.write(0, 1)
		second.unmap(0, 16*mib) // the copyset has both epochs now
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(400 * time.Millisecond)
		}
		_, err := first.Start(cdb16(0x8A, 0, 0, 8), 0, bytes.Repeat([]byte{2}, 4096))
		must(t, err)
		time.Sleep(100 * time.Millisecond)
		second.unmap(0, 16*mib)
		time.Sleep(5 * time.Second)
		second.holds(0, 0)
	})
}
