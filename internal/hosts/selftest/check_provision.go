package selftest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// provisionChecks check thin provisioning.
func provisionChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"vpd b0": {
			Area: "VPD", Title: "page B0h, block limits", Want: "length 3Ch; on thin units UNMAP with count, descriptors and granularity",
			Advice: "The host splits I/O badly, and does not send UNMAP.", Run: blockLimits,
		},
		"granularity": {
			Area: "VPD", Title: "page B0h, UNMAP granularity", Want: "1 MiB or less", Advice: "VMFS 6 reclaims space automatically only at such a granularity.", Run: granularity,
		},
		"vpd b2": {
			Area: "VPD", Title: "page B2h, logical block provisioning", Want: "on thin units LBPU=1 and provisioning type thin",
			Advice: "The host does not reclaim space.", Run: provisioningPage,
		},
		"lbprz": {
			Area: "thin", Title: "LBPRZ", Want: "the same in READ CAPACITY(16) and page B2h", Advice: "The host does not know what unmapped blocks read as.",
			Run: readZeroes,
		},
		"unmap": {
			Area: "thin", Title: "UNMAP", Want: "GOOD; reads zeroes if LBPRZ is 1; GET LBA STATUS says deallocated",
			Advice: "Space is not reclaimed.", Writes: true, Run: unmapRead,
		},
		"slabs": {
			Area: "thin", Title: "GET LBA STATUS", Want: "whole slabs of the UNMAP granularity; a slab with one written block is mapped",
			Advice: "Windows stops reading the allocation map at a partial slab, so its drive optimization sees only a part of the disk.",
			Writes: true, Run: wholeSlabs,
		},
		"unmap latency": {
			Area: "thin", Title: "UNMAP and I/O together", Want: "98.5 % of writes below 100 ms, all below 500 ms",
			Advice: "The logo test for SSDs fails; check what delays writes while the target frees space.", Writes: true, Run: unmapLatency,
		},
		"write same zeroes": {
			Area: "offload", Title: "WRITE SAME(16) with zeroes", Want: "GOOD, reads zeroes", Advice: "The host zeroes disks by writing, which is slow.",
			Writes: true, Run: writeSameZeroes,
		},
		"write same unmap": {
			Area: "thin", Title: "WRITE SAME(16) with UNMAP", Want: "GOOD, reads zeroes (if LBPWS is 1)",
			Advice: "Linux discards and zeroes with it.", Writes: true, Run: writeSameUnmap,
		},
	}
}

// isThin reports whether the unit has LBPME set.
func isThin(p *Probe) (bool, error) {
	b, err := p.Data(serviceCDB(0x9e, 0x10, 32), 32)
	if err != nil || len(b) < 32 {
		return false, fmt.Errorf("READ CAPACITY(16): %d bytes: %w", len(b), orGood(err))
	}
	return b[14]&0x80 != 0, nil
}

func needThin(p *Probe) error {
	thin, err := isThin(p)
	if err == nil && !thin {
		err = skipf("the unit is not thin (LBPME is 0)")
	}
	return err
}

func blockLimits(p *Probe) (string, error) {
	b, err := p.VPD(0xb0)
	if err != nil {
		return "", err
	}
	if len(b) != 64 {
		return "", fmt.Errorf("%d bytes", len(b))
	}
	thin, err := isThin(p)
	if err != nil {
		return "", err
	}
	count, descriptors := binary.BigEndian.Uint32(b[20:]), binary.BigEndian.Uint32(b[24:])
	grain := binary.BigEndian.Uint32(b[28:])
	if thin && (count == 0 || descriptors == 0 || grain == 0) {
		return "", fmt.Errorf("UNMAP of %d blocks in %d descriptors, granularity %d", count, descriptors, grain)
	}
	return fmt.Sprintf("transfer %d blocks, UNMAP %d blocks in %d descriptors, granularity %d, UGAVALID %d, compare and write %d",
		binary.BigEndian.Uint32(b[8:]), count, descriptors, grain, b[32]>>7, b[5]), nil
}

func granularity(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	b, err := p.VPD(0xb0)
	if err != nil || len(b) < 32 {
		return "", fmt.Errorf("%d bytes: %w", len(b), orGood(err))
	}
	n := uint64(binary.BigEndian.Uint32(b[28:])) * uint64(p.BlockLen)
	if n == 0 || n > 1<<20 {
		return "", fmt.Errorf("%d bytes", n)
	}
	return fmt.Sprintf("%d bytes", n), nil
}

func provisioningPage(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	b, err := p.VPD(0xb2)
	if err != nil {
		return "", err
	}
	if len(b) < 8 || b[5]&0x80 == 0 || b[6]&7 != 2 {
		return "", fmt.Errorf("% x", b[4:min(8, len(b))])
	}
	return fmt.Sprintf("LBPU=1, LBPWS=%d, LBPRZ=%d, threshold exponent %d, thin", b[5]>>6&1, b[5]>>2&7, b[4]), nil
}

func readZeroes(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	c, err := p.Data(serviceCDB(0x9e, 0x10, 32), 32)
	if err != nil {
		return "", err
	}
	b, err := p.VPD(0xb2)
	if err != nil || len(b) < 8 {
		return "", fmt.Errorf("page B2h: %w", orGood(err))
	}
	x, y := c[14]>>6&1, b[5]>>2&1
	if x != y {
		return "", fmt.Errorf("%d in READ CAPACITY(16), %d in page B2h", x, y)
	}
	return fmt.Sprintf("LBPRZ=%d", x), nil
}

// unmap sends UNMAP for n bytes at off of the allowed range.
func unmap(p *Probe, h *wire.Host, off, n int) error {
	out := make([]byte, 24)
	binary.BigEndian.PutUint16(out, 22)
	binary.BigEndian.PutUint16(out[2:], 16)
	binary.BigEndian.PutUint64(out[8:], p.At(off))
	binary.BigEndian.PutUint32(out[16:], uint32(n/p.BlockLen))
	return runOn(h, []byte{0x42, 0, 0, 0, 0, 0, 0, 0, byte(len(out)), 0}, out)
}

// expectZeroes checks that a part of the allowed range reads as zeroes.
func expectZeroes(p *Probe, off, n int) error {
	b, err := p.ReadAt(off, n)
	if err != nil {
		return err
	}
	if !bytes.Equal(b, make([]byte, n)) {
		return fmt.Errorf("the blocks do not read as zeroes")
	}
	return nil
}

func unmapRead(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	const n = 1 << 20
	if err := p.WriteAt(0, filledBytes(2*n, 0x77)[:n]); err != nil {
		return "", err
	}
	if err := p.WriteAt(n, filledBytes(n, 0x77)); err != nil {
		return "", err
	}
	if err := unmap(p, p.Host, 0, 2*n); err != nil {
		return "", mustSupport("UNMAP", err)
	}
	c, err := p.Data(serviceCDB(0x9e, 0x10, 32), 32)
	if err != nil {
		return "", err
	}
	if c[14]&0x40 != 0 {
		if err := expectZeroes(p, 0, n); err != nil {
			return "", err
		}
	}
	cdb := RW16(0x9e, 0x12, p.At(n/2), 0)
	binary.BigEndian.PutUint32(cdb[10:], 4096)
	b, err := p.Data(cdb, 4096)
	switch {
	case isUnsupported(err):
		return "GOOD; no GET LBA STATUS", nil
	case err != nil:
		return "", fmt.Errorf("GET LBA STATUS: %w", err)
	case len(b) < 24 || b[20]&15 == 0:
		return "", fmt.Errorf("GET LBA STATUS says mapped: % x", b[:min(24, len(b))])
	}
	return "GOOD, deallocated", nil
}

// wholeSlabs writes the last block of an unmapped slab, and reads the status of that slab and the next one as Windows does.
func wholeSlabs(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	b, err := p.VPD(0xb0)
	if err != nil || len(b) < 36 {
		return "", fmt.Errorf("page B0h: %w", orGood(err))
	}
	slab := uint64(binary.BigEndian.Uint32(b[28:]))
	size := int(slab) * p.BlockLen
	if size == 0 || size > 1<<20 {
		return "", skipf("the granularity is %d bytes", size)
	}
	alignment := uint64(0)
	if b[32]&0x80 != 0 { // UGAVALID
		alignment = uint64(binary.BigEndian.Uint32(b[32:])&^(1<<31)) % slab
	}
	off := int((slab+alignment-p.At(0)%slab)%slab) * p.BlockLen
	if err := unmap(p, p.Host, off, 2*size); err != nil {
		return "", mustSupport("UNMAP", err)
	}
	if err := p.WriteAt(off+size-p.BlockLen, filledBytes(p.BlockLen, 0x77)); err != nil {
		return "", err
	}
	cdb := RW16(0x9e, 0x12, p.At(off), 8+2*16)
	b, err = p.Data(cdb, 8+2*16)
	switch {
	case isUnsupported(err):
		return "", skipf("no GET LBA STATUS")
	case err != nil || len(b) < 24:
		return "", fmt.Errorf("%d bytes: %w", len(b), orGood(err))
	case b[20]&15 != 0:
		return "", fmt.Errorf("a slab with data is not mapped: % x", b[8:24])
	}
	next := p.At(off)
	for d := b[8:]; len(d) >= 16; d = d[16:] {
		lba := binary.BigEndian.Uint64(d)
		blocks := uint64(binary.BigEndian.Uint32(d[8:]))
		if lba != next || blocks%slab != 0 && lba+blocks != p.Blocks {
			return "", fmt.Errorf("%d blocks at %d, with slabs of %d blocks from %d", blocks, lba, slab, next)
		}
		next += blocks
	}
	return fmt.Sprintf("slabs of %d bytes", size), nil
}

// unmapLatency writes on one path while another path unmaps.
func unmapLatency(p *Probe) (string, error) {
	if err := needThin(p); err != nil {
		return "", err
	}
	other, err := p.Open()
	if err != nil {
		return "", err
	}
	done := make(chan error, 1)
	stop := time.Now().Add(3 * time.Second)
	go func() {
		for time.Now().Before(stop) {
			if err := unmap(p, other, 2<<20, 2<<20); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	var took []time.Duration
	data := filledBytes(4096, 0x55)
	var failed error
	for i := 0; time.Now().Before(stop) && failed == nil; i++ {
		d, err := timed(func() error { return p.WriteAt(i%256*4096, data) })
		took = append(took, d)
		failed = err
	}
	if err := <-done; failed == nil {
		failed = err
	}
	if failed != nil {
		return "", mustSupport("UNMAP or WRITE(16)", failed)
	}
	slices.Sort(took)
	at, worst := took[len(took)*985/1000], took[len(took)-1]
	found := fmt.Sprintf("%d writes, 98.5 %% below %v, all below %v", len(took), at.Round(time.Microsecond), worst.Round(time.Microsecond))
	if at > 100*time.Millisecond || worst > 500*time.Millisecond {
		return "", fmt.Errorf("%s", found)
	}
	return found, nil
}

func writeSameZeroes(p *Probe) (string, error) {
	const n = 1 << 20
	if err := p.WriteAt(0, filledBytes(n, 0x33)); err != nil {
		return "", err
	}
	err := p.Run(RW16(0x93, 0, p.At(0), uint32(n/p.BlockLen)), make([]byte, p.BlockLen))
	if err != nil {
		return "", mustSupport("WRITE SAME(16)", err)
	}
	return "GOOD, zeroes", expectZeroes(p, 0, n)
}

func writeSameUnmap(p *Probe) (string, error) {
	b, err := p.VPD(0xb2)
	if err != nil || len(b) < 8 || b[5]&0x40 == 0 {
		return "", skipf("LBPWS is 0")
	}
	const n = 1 << 20
	if err := p.WriteAt(0, filledBytes(n, 0x33)); err != nil {
		return "", err
	}
	if err := p.Run(RW16(0x93, 0x08, p.At(0), uint32(n/p.BlockLen)), make([]byte, p.BlockLen)); err != nil {
		return "", mustSupport("WRITE SAME(16) with UNMAP", err)
	}
	return "GOOD, zeroes", expectZeroes(p, 0, n)
}
