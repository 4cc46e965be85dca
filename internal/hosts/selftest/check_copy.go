package selftest

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// copyChecks check copy offload.
func copyChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"xcopy": {
			Area: "copy", Title: "EXTENDED COPY of 1 MiB within the unit", Want: "GOOD, the data is copied",
			Advice: "Clones and migrations go through the host.", Writes: true, Run: extendedCopy,
		},
		"copy results": {
			Area: "copy", Title: "RECEIVE COPY RESULTS, operating parameters", Want: "segment descriptor 02h and CSCD descriptor E4h",
			Advice: "The host does not use EXTENDED COPY.", Run: copyParameters,
		},
		"odx page": {
			Area: "ODX", Title: "page 8Fh, third-party copy", Want: "listed in page 00h if tokens work",
			Advice: "Windows copies through the host; that is allowed.", Run: odxPage,
		},
		"odx": {
			Area: "ODX", Title: "POPULATE TOKEN, RECEIVE ROD TOKEN INFORMATION, WRITE USING TOKEN", Want: "the data is copied, each command below 4 s",
			Advice: "Windows falls back to reading and writing, after errors in its log.", Writes: true, Run: odxCopy,
		},
		"odx bad": {
			Area: "ODX", Title: "WRITE USING TOKEN with a token of nobody", Want: "05/23", Advice: "Windows does not fall back to an ordinary copy.",
			Writes: true, Run: odxBadToken,
		},
	}
}

// copyBytes is the size of each copy in the checks.
const copyBytes = 1 << 20

// copyList is the parameter list of EXTENDED COPY (LID1) within one logical unit (SPC-4 6.4.3, 6.4.6.2).
func copyList(p *Probe, naa []byte, from, to int) []byte {
	cscd := make([]byte, 32)
	cscd[0], cscd[4], cscd[5], cscd[7] = 0xe4, 1, 3, byte(len(naa))
	copy(cscd[8:28], naa)
	cscd[29], cscd[30], cscd[31] = byte(p.BlockLen>>16), byte(p.BlockLen>>8), byte(p.BlockLen)
	seg := make([]byte, 28)
	seg[0], seg[3] = 0x02, 0x18
	binary.BigEndian.PutUint16(seg[10:], uint16(copyBytes/p.BlockLen))
	binary.BigEndian.PutUint64(seg[12:], p.At(from))
	binary.BigEndian.PutUint64(seg[20:], p.At(to))
	head := make([]byte, 16)
	head[0] = 1
	binary.BigEndian.PutUint16(head[2:], uint16(len(cscd)))
	binary.BigEndian.PutUint32(head[8:], uint32(len(seg)))
	return slices.Concat(head, cscd, seg)
}

func extendedCopy(p *Probe) (string, error) {
	ds, err := p.Designators(p.Host)
	if err != nil {
		return "", err
	}
	id, err := BestDesignator(ds)
	if err != nil {
		return "", err
	}
	digits, ok := strings.CutPrefix(id, "naa.")
	if !ok {
		return "", skipf("no NAA designator to name the unit with")
	}
	naa, err := hex.DecodeString(digits)
	if err != nil {
		return "", err
	}
	data := filledBytes(copyBytes, 0x3c)
	if err := errors.Join(p.WriteAt(0, data), p.WriteAt(copyBytes, filledBytes(copyBytes, 0))); err != nil {
		return "", err
	}
	list := copyList(p, naa, 0, copyBytes)
	took, err := timed(func() error { return p.Run(serviceCDB(0x83, 0, uint32(len(list))), list) })
	if err != nil {
		return "", mustSupport("EXTENDED COPY", err)
	}
	return fmt.Sprintf("1 MiB in %v", took.Round(time.Microsecond)), expectData(p, copyBytes, data)
}

// expectData checks the data at an offset of the allowed range.
func expectData(p *Probe, off int, data []byte) error {
	b, err := p.ReadAt(off, len(data))
	if err == nil && !bytes.Equal(b, data) {
		err = errors.New("the copy differs from the source")
	}
	return err
}

func copyParameters(p *Probe) (string, error) {
	b, err := p.Data(serviceCDB(0x84, 3, 4096), 4096)
	if err != nil {
		return "", mustSupport("RECEIVE COPY RESULTS", err)
	}
	if len(b) < 44 || len(b) < 44+int(b[43]) {
		return "", fmt.Errorf("%d bytes", len(b))
	}
	types := b[44 : 44+int(b[43])]
	if !slices.Contains(types, 0x02) || !slices.Contains(types, 0xe4) {
		return "", fmt.Errorf("descriptor types % x", types)
	}
	return fmt.Sprintf("descriptor types % x, %d segments, %d bytes each", types, binary.BigEndian.Uint16(b[10:]), binary.BigEndian.Uint32(b[16:])), nil
}

// needODX skips a check if the target does not report support for tokens.
func needODX(p *Probe) error {
	b, err := p.VPD(0)
	if err == nil && !slices.Contains(b[4:], 0x8f) {
		err = skipf("page 8Fh is not listed: Windows copies through the host")
	}
	return err
}

func odxPage(p *Probe) (string, error) {
	if err := needODX(p); err != nil {
		return "", err
	}
	b, err := p.VPD(0x8f)
	if err != nil {
		return "", err
	}
	var types []string
	for d := b[4:]; len(d) >= 4; {
		n := 4 + int(binary.BigEndian.Uint16(d[2:]))
		if n > len(d) {
			return "", errors.New("a descriptor is truncated")
		}
		types = append(types, fmt.Sprintf("%04Xh", binary.BigEndian.Uint16(d)))
		d = d[n:]
	}
	if !slices.Contains(types, "0000h") {
		return "", fmt.Errorf("descriptors %v, without block device limits 0000h", types)
	}
	return strings.Join(types, " "), nil
}

// listID is the list identifier of the tokens of a run.
const listID = 0x0a51

// tokenCDB returns the CDB of POPULATE TOKEN or WRITE USING TOKEN (SBC-4 5.8, 5.58).
func tokenCDB(action byte, n int) []byte {
	cdb := serviceCDB(0x83, action, uint32(n))
	binary.BigEndian.PutUint32(cdb[6:], listID)
	return cdb
}

// rangeOf returns a block device range descriptor.
func rangeOf(p *Probe, off int) []byte {
	d := make([]byte, 16)
	binary.BigEndian.PutUint64(d, p.At(off))
	binary.BigEndian.PutUint32(d[8:], uint32(copyBytes/p.BlockLen))
	return d
}

// tokenResult sends RECEIVE ROD TOKEN INFORMATION. It returns the copy status, and the token if there is one.
func tokenResult(p *Probe) (status byte, token []byte, err error) {
	cdb := serviceCDB(0x84, 7, 4096)
	binary.BigEndian.PutUint32(cdb[2:], listID)
	b, err := p.Data(cdb, 4096)
	if err != nil {
		return 0, nil, err
	}
	if len(b) < 36 {
		return 0, nil, fmt.Errorf("%d bytes", len(b))
	}
	at := 32 + int(b[13])
	if len(b) >= at+4+2+512 && binary.BigEndian.Uint32(b[at:]) >= 514 {
		token = b[at+6 : at+6+512]
	}
	return b[5] & 0x7f, token, nil
}

// writeUsingToken returns a WRITE USING TOKEN command for the second MiB of the allowed range.
func writeUsingToken(p *Probe, token []byte) (cdb, out []byte) {
	out = make([]byte, 536, 536+16)
	copy(out[16:], token)
	binary.BigEndian.PutUint16(out[534:], 16)
	out = append(out, rangeOf(p, copyBytes)...)
	binary.BigEndian.PutUint16(out, uint16(len(out)-2))
	return tokenCDB(0x11, len(out)), out
}

func odxCopy(p *Probe) (string, error) {
	if err := needODX(p); err != nil {
		return "", err
	}
	data := filledBytes(copyBytes, 0x6d)
	if err := errors.Join(p.WriteAt(0, data), p.WriteAt(copyBytes, filledBytes(copyBytes, 0))); err != nil {
		return "", err
	}
	out := make([]byte, 16, 32)
	binary.BigEndian.PutUint16(out[14:], 16)
	out = append(out, rangeOf(p, 0)...)
	binary.BigEndian.PutUint16(out, uint16(len(out)-2))
	var worst time.Duration
	step := func(what string, f func() error) error {
		d, err := timed(f)
		worst = max(worst, d)
		if err == nil && d > 4*time.Second {
			err = fmt.Errorf("took %v", d)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	}
	if err := step("POPULATE TOKEN", func() error { return p.Run(tokenCDB(0x10, len(out)), out) }); err != nil {
		return "", err
	}
	var token []byte
	err := step("RECEIVE ROD TOKEN INFORMATION", func() error {
		status, t, err := tokenResult(p)
		if err == nil && (status != 1 || t == nil) {
			err = fmt.Errorf("copy status %02Xh, token: %v", status, t != nil)
		}
		token = t
		return err
	})
	if err != nil {
		return "", err
	}
	if err := step("WRITE USING TOKEN", func() error { return p.Run(writeUsingToken(p, token)) }); err != nil {
		return "", err
	}
	return "1 MiB, the slowest command " + worst.Round(time.Microsecond).String(), expectData(p, copyBytes, data)
}

func odxBadToken(p *Probe) (string, error) {
	if err := needODX(p); err != nil {
		return "", err
	}
	cdb, out := writeUsingToken(p, filledBytes(512, 0x5a))
	return p.Sense(cdb, 0, out, 5, 0x23)
}
