package selftest

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// capacityChecks check the size, mode and log pages, and ordinary I/O.
func capacityChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"capacity": {
			Area: "capacity", Title: "READ CAPACITY(10) and (16)", Want: "they agree; (10) has FFFFFFFFh when the unit is larger",
			Advice: "The host uses the wrong size.", Run: capacities,
		},
		"mode 3f": modeCheck("MODE SENSE(6), all pages", 0x3f, 0),
		"mode 08": modeCheck("MODE SENSE(6), caching page 08h", 0x08, 20),
		"mode 0a": modeCheck("MODE SENSE(6), control page 0Ah", 0x0a, 12),
		"mode 1a": modeCheck("MODE SENSE(6), power page 1Ah", 0x1a, 0),
		"cache": {
			Area: "mode", Title: "write cache", Want: "WCE is consistent with the response to SYNCHRONIZE CACHE",
			Advice: "The host assumes that data is durable when it is not, or flushes needlessly.", Run: writeCache,
		},
		"log 0c": {
			Area: "log", Title: "LOG SENSE page 0Ch, provisioning", Want: "DS=1, SPF=0, parameters of 8 bytes (thin units)",
			Advice: "Windows reads used and available resources from it.", Run: logProvisioning,
		},
		"request sense": {
			Area: "SCSI", Title: "REQUEST SENSE", Want: "no sense", Advice: "Path software polls with it.",
			Run: func(p *Probe) (string, error) {
				b, err := p.Data([]byte{0x03, 0, 0, 0, 18, 0}, 18)
				if err == nil && (len(b) < 14 || b[0]&0x7f != 0x70 && b[0]&0x7f != 0x72) {
					err = fmt.Errorf("% x", b)
				}
				return fmt.Sprintf("%d bytes", len(b)), err
			},
		},
		"reads": {
			Area: "SCSI", Title: "READ(10), READ(16), VERIFY(10), VERIFY(16)", Want: "GOOD at the first and the last block",
			Advice: "The host cannot use the unit.", Run: ordinaryReads,
		},
		"beyond": {
			Area: "SCSI", Title: "READ(16) behind the end", Want: "05/21/00", Advice: "The host treats the disk as faulty.",
			Run: func(p *Probe) (string, error) {
				return p.Sense(RW16(opRead16, 0, p.Blocks, 1), p.BlockLen, nil, 5, 0x21)
			},
		},
		"writes": {
			Area: "SCSI", Title: "WRITE(10), WRITE(16), with FUA, WRITE AND VERIFY(10)", Want: "GOOD, and the data reads back",
			Advice: "The host cannot use the unit.", Writes: true, Run: ordinaryWrites,
		},
		"sync": {
			Area: "SCSI", Title: "SYNCHRONIZE CACHE(10) and (16)", Want: "GOOD", Advice: "File systems flush with it.",
			Run: func(p *Probe) (string, error) {
				if err := p.Run(rw10(0x35, 0, 0, 0), nil); err != nil {
					return "", err
				}
				return "GOOD", skipIfUnsupported("SYNCHRONIZE CACHE(16)", p.Run(RW16(0x91, 0, 0, 0), nil))
			},
		},
		"opcodes": {
			Area: "SCSI", Title: "REPORT SUPPORTED OPERATION CODES", Want: "lists READ(16) and WRITE(16)",
			Advice: "Linux queries it before it uses WRITE SAME, ESXi before copy offload.", Run: supportedOpcodes,
		},
	}
}

func capacities(p *Probe) (string, error) {
	cdb := make([]byte, 10)
	cdb[0] = 0x25
	b, err := p.Data(cdb, 8)
	if err != nil || len(b) != 8 {
		return "", fmt.Errorf("READ CAPACITY(10): %d bytes: %w", len(b), orGood(err))
	}
	last := uint64(binary.BigEndian.Uint32(b))
	length := int(binary.BigEndian.Uint32(b[4:]))
	if want := min(p.Blocks-1, 0xffffffff); last != want || length != p.BlockLen {
		return "", fmt.Errorf("(10): last block %d of %d bytes; (16): last block %d of %d bytes", last, length, p.Blocks-1, p.BlockLen)
	}
	return fmt.Sprintf("%d blocks of %d bytes", p.Blocks, p.BlockLen), nil
}

// modeSense reads a mode page without block descriptors. It returns the data after the header, and byte 2 of the
// header.
func modeSense(p *Probe, page byte) (pages []byte, device byte, err error) {
	b, err := p.Data([]byte{0x1a, 0x08, page, 0, 255, 0}, 255)
	switch {
	case err != nil:
		return nil, 0, err
	case len(b) < 4 || int(b[0])+1 != len(b) || b[3] != 0:
		return nil, 0, fmt.Errorf("header % x and %d bytes in total", b[:min(4, len(b))], len(b))
	}
	return b[4:], b[2], nil
}

func modeCheck(title string, page byte, length int) targetCheck {
	return targetCheck{
		Area: "mode", Title: title, Want: "without block descriptors (DBD), and with consistent lengths", Advice: "The host reads cache and control bits from it.",
		Run: func(p *Probe) (string, error) {
			b, _, err := modeSense(p, page)
			if err != nil {
				return "", err
			}
			found := ""
			for len(b) > 0 {
				n := 2
				if len(b) >= 2 {
					n += int(b[1])
				}
				if b[0]&0x40 != 0 && len(b) >= 4 {
					n = 4 + int(binary.BigEndian.Uint16(b[2:]))
				}
				if n > len(b) {
					return "", fmt.Errorf("page %02Xh is truncated", b[0]&0x3f)
				}
				if b[0]&0x3f == page && length != 0 && n != length {
					return "", fmt.Errorf("page %02Xh of %d bytes, should be %d", page, n, length)
				}
				found += fmt.Sprintf(" %02Xh", b[0]&0x3f)
				b = b[n:]
			}
			if found == "" {
				return "", fmt.Errorf("no page")
			}
			return "pages" + found, nil
		},
	}
}

func writeCache(p *Probe) (string, error) {
	b, device, err := modeSense(p, 0x08)
	if err != nil || len(b) < 3 {
		return "", fmt.Errorf("caching page of %d bytes: %w", len(b), orGood(err))
	}
	if err := p.Run(rw10(0x35, 0, 0, 0), nil); err != nil {
		return "", fmt.Errorf("SYNCHRONIZE CACHE: %w", err)
	}
	if b[2]&4 == 0 {
		return "no volatile write cache", nil
	}
	if device&0x10 == 0 {
		return "", fmt.Errorf("a write cache, but no FUA (DPOFUA is 0)")
	}
	return "a write cache, with FUA", nil
}

func logProvisioning(p *Probe) (string, error) {
	thin, err := isThin(p)
	if err != nil {
		return "", err
	}
	if !thin {
		return "", skipf("the unit is not thin")
	}
	b, err := p.Data([]byte{0x4d, 0, 0x4c, 0, 0, 0, 0, 0x10, 0, 0}, 4096)
	switch {
	case err != nil:
		return "", mustSupport("LOG SENSE", err)
	case len(b) < 4 || b[0] != 0x8c || b[1] != 0 || int(binary.BigEndian.Uint16(b[2:]))+4 != len(b) || (len(b)-4)%12 != 0:
		return "", fmt.Errorf("header % x and %d bytes in total", b[:min(4, len(b))], len(b))
	}
	n := 0
	for d := b[4:]; len(d) >= 12; d = d[12:] {
		if d[2]&3 != 3 || d[3] != 8 {
			return "", fmt.Errorf("parameter %02x%02x: control byte %02x, length %d", d[0], d[1], d[2], d[3])
		}
		n++
	}
	if n == 0 {
		return "", fmt.Errorf("no parameter")
	}
	return fmt.Sprintf("%d parameters", n), nil
}

func ordinaryReads(p *Probe) (string, error) {
	for _, lba := range []uint64{0, p.Blocks - 1} {
		for _, op := range []byte{opRead16, 0x8f} {
			in := p.BlockLen
			if op == 0x8f {
				in = 0
			}
			if b, err := p.Data(RW16(op, 0, lba, 1), in); err != nil || len(b) != in {
				return "", fmt.Errorf("command %02Xh at %d: %d bytes: %w", op, lba, len(b), orGood(err))
			}
		}
		if lba > 0xffffffff {
			continue
		}
		for _, op := range []byte{0x28, 0x2f} {
			in := p.BlockLen
			if op == 0x2f {
				in = 0
			}
			if b, err := p.Data(rw10(op, 0, uint32(lba), 1), in); err != nil || len(b) != in {
				return "", fmt.Errorf("command %02Xh at %d: %d bytes: %w", op, lba, len(b), orGood(err))
			}
		}
	}
	return "GOOD", nil
}

func ordinaryWrites(p *Probe) (string, error) {
	n := 8
	lba := p.At(0)
	for i, cdb := range [][]byte{
		RW16(opWrite16, 0, lba, uint32(n)), RW16(opWrite16, 0x08, lba, uint32(n)),
		rw10(0x2a, 0, uint32(lba), uint16(n)), rw10(0x2a, 0x08, uint32(lba), uint16(n)), rw10(0x2e, 0, uint32(lba), uint16(n)),
	} {
		if len(cdb) == 10 && lba > 0xffffff00 {
			continue
		}
		want := filledBytes(n*p.BlockLen, byte(i+1))
		if err := p.Run(cdb, want); err != nil {
			return "", fmt.Errorf("command %02Xh, byte 1 %02x: %w", cdb[0], cdb[1], err)
		}
		if got, err := p.ReadAt(0, len(want)); err != nil || !bytes.Equal(got, want) {
			return "", fmt.Errorf("different data is read back after command %02Xh: %w", cdb[0], orGood(err))
		}
	}
	return "GOOD", nil
}

func supportedOpcodes(p *Probe) (string, error) {
	cdb := make([]byte, 12)
	cdb[0], cdb[1] = 0xa3, 0x0c
	binary.BigEndian.PutUint32(cdb[6:], 65536)
	b, err := p.Data(cdb, 65536)
	if err != nil {
		return "", mustSupport("the command", err)
	}
	if len(b) < 4 || int(binary.BigEndian.Uint32(b))+4 != len(b) {
		return "", fmt.Errorf("%d bytes", len(b))
	}
	seen := map[byte]bool{}
	n := 0
	for d := b[4:]; len(d) >= 8; n++ {
		seen[d[0]] = true
		size := 8
		if d[5]&2 != 0 {
			size = 20
		}
		d = d[min(size, len(d)):]
	}
	if !seen[opRead16] || !seen[opWrite16] {
		return "", fmt.Errorf("%d commands, without READ(16) or WRITE(16)", n)
	}
	return fmt.Sprintf("%d commands", n), nil
}
