package selftest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// HostOptions configure a Probe.
type HostOptions struct {
	URL URL
	// Initiator is the iSCSI name to log in with. The run's other initiators add a suffix to it.
	Initiator string
	// Writes is the range of blocks that may be overwritten. If its Count is 0, nothing is written, no reservation is
	// taken and the logical unit is not reset.
	Writes Range
	// Timeout bounds each wait for the target.
	Timeout time.Duration
}

// Range is a range of logical blocks.
type Range struct{ First, Count uint64 }

// Probe is the host that the checks imitate.
type Probe struct {
	HostOptions
	Context context.Context //nolint:containedctx // a Probe lives for one run
	Host    *wire.Host      // the session of most checks
	isid    uint32
	Others  []*wire.Host // opened by the running check, and closed at its end

	// The size of the logical unit, read at the start of the run.
	Blocks   uint64
	BlockLen int
}

// writesMin is the smallest allowed range, in bytes.
const writesMin = 4 << 20

// errRangeSmall means that the allowed range is too small or not within the logical unit.
var errRangeSmall = errors.New("the writable range must be within the logical unit and at least 4 MiB")

// NewProbe logs in and reads the size of the logical unit.
func NewProbe(ctx context.Context, o HostOptions) (*Probe, error) {
	p := &Probe{Context: ctx, HostOptions: o, isid: rand.Uint32() & 0xffffff}
	h, err := p.Dial(o.Initiator, nil)
	if err != nil {
		return nil, fmt.Errorf("log in to %s at %s: %w%s", o.URL.Target, o.URL.Portal, err, loginAdvice(err))
	}
	p.Host = h
	r, err := p.Do(serviceCDB(0x9e, 0x10, 32), 32, nil)
	if err == nil {
		err = r.Err()
	}
	if err == nil && len(r.Data) < 32 {
		err = fmt.Errorf("%d bytes", len(r.Data))
	}
	if err != nil {
		h.Close()
		return nil, fmt.Errorf("READ CAPACITY(16) of LUN %d: %w", o.URL.LUN, err)
	}
	p.Blocks, p.BlockLen = binary.BigEndian.Uint64(r.Data)+1, int(binary.BigEndian.Uint32(r.Data[8:]))
	if p.Writes == AllBlocks {
		p.Writes.Count = p.Blocks
	}
	w := p.Writes
	outside := w.First >= p.Blocks || w.Count > p.Blocks-w.First
	tooSmall := p.BlockLen == 0 || w.Count < writesMin/uint64(p.BlockLen)
	if w.Count != 0 && (outside || tooSmall) {
		h.Close()
		return nil, fmt.Errorf("blocks %d to %d of %d: %w", w.First, w.First+w.Count-1, p.Blocks, errRangeSmall)
	}
	return p, nil
}

// loginAdvice returns the remedy for a refused login, by its status (RFC 7143 section 11.13.5), or for a missing LUN.
func loginAdvice(err error) string {
	if sense, ok := errors.AsType[*wire.StatusError](err); ok && sense.Sense.Key == 5 && sense.Sense.ASC == 0x25 {
		return ": the target has no such LUN for this initiator"
	}
	refused, ok := errors.AsType[*wire.LoginError](err)
	if !ok {
		return ""
	}
	switch [2]byte{refused.Class, refused.Detail} {
	case [2]byte{1, 1}, [2]byte{1, 2}:
		return ": the target is served by another portal, which discovery reports"
	case [2]byte{2, 1}:
		return ": the target requires CHAP with the correct user and secret (USER@ in the URL and --secret-file), or no CHAP at all"
	case [2]byte{2, 2}:
		return ": the target denies this initiator access: allow it on the target, or pass an allowed name with --initiator"
	case [2]byte{2, 3}:
		return ": the target does not exist, or denies this initiator access (--initiator)"
	}
	return ""
}

// Dial opens a session with a new ISID and clears the unit attentions. If keys is nil, it offers the default keys.
func (p *Probe) Dial(name string, keys []string) (*wire.Host, error) {
	return p.DialAt(p.URL.Portal, name, keys)
}

// DialAt is Dial for another portal.
func (p *Probe) DialAt(portal, name string, keys []string) (*wire.Host, error) {
	p.isid++
	n := p.isid
	c, err := wire.Dial(p.Context, portal)
	if err != nil {
		return nil, err
	}
	c.Timeout = p.Timeout
	h := wire.NewHost(c, 1)
	h.LUN = wire.LUN(p.URL.LUN)
	h.Multipath = true // a target may move the optimized path at any time
	err = h.Login(wire.Login{
		Initiator: name, Target: p.URL.Target, ISID: [6]byte{0x80, byte(n >> 16), byte(n >> 8), byte(n), 0, 1},
		User: p.URL.User, Secret: p.URL.Secret, Keys: keys,
	})
	if err == nil {
		err = h.Ready()
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return h, nil
}

// Open opens another path of this host: a session of the same initiator.
func (p *Probe) Open(change ...string) (*wire.Host, error) { return p.openAs(p.Initiator, change...) }

// OpenOther opens a session of another host.
func (p *Probe) OpenOther() (*wire.Host, error) { return p.openAs(p.Initiator + ".other") }

func (p *Probe) openAs(name string, change ...string) (*wire.Host, error) {
	h, err := p.Dial(name, wire.WithKeys(change...))
	if err == nil {
		p.Others = append(p.Others, h)
	}
	return h, err
}

// EnsureSession prepares a working session for the next check. The previous check may have lost it or left unit
// attentions.
func (p *Probe) EnsureSession() error {
	if p.Host.Ready() == nil {
		return nil
	}
	p.Host.Close()
	h, err := p.Dial(p.Initiator, nil)
	if err != nil {
		return err
	}
	p.Host = h
	return nil
}

// EndCheck closes the sessions of a check.
func (p *Probe) EndCheck() {
	for _, h := range p.Others {
		h.Close()
	}
	p.Others = nil
}

// Close logs out.
func (p *Probe) Close() {
	_ = p.Host.Logout()
	p.Host.Close()
}

// Do runs a command on the main session.
func (p *Probe) Do(cdb []byte, in int, out []byte) (wire.Result, error) {
	return p.Host.Do(cdb, in, out)
}

// Data runs a command that must succeed and returns its data.
func (p *Probe) Data(cdb []byte, in int) ([]byte, error) { return dataOf(p.Host, cdb, in) }

// dataOf is Data for another session.
func dataOf(h *wire.Host, cdb []byte, in int) ([]byte, error) {
	r, err := h.Do(cdb, in, nil)
	if err == nil {
		err = r.Err()
	}
	return r.Data, err
}

// Run runs a command without data-in that must succeed.
func (p *Probe) Run(cdb []byte, out []byte) error { return runOn(p.Host, cdb, out) }

// runOn is Run for another session.
func runOn(h *wire.Host, cdb []byte, out []byte) error {
	r, err := h.Do(cdb, 0, out)
	if err == nil {
		err = r.Err()
	}
	return err
}

// Sense checks that a command ends with a sense key and, if asc is not 0, an additional sense code.
func (p *Probe) Sense(cdb []byte, in int, out []byte, key, asc byte) (string, error) {
	r, err := p.Do(cdb, in, out)
	if err != nil {
		return "", err
	}
	found := "GOOD"
	if e := r.Err(); e != nil {
		found = e.Error()
	}
	if r.Status != wire.CheckCondition || r.Sense.Key != key || asc != 0 && r.Sense.ASC != asc {
		return "", errors.New(found)
	}
	return found, nil
}

// isUnsupported reports whether a command failed because the target does not support it.
func isUnsupported(err error) bool {
	var s *wire.StatusError
	illegalRequest := errors.As(err, &s) && s.Status == wire.CheckCondition && s.Sense.Key == 5
	return illegalRequest && (s.Sense.ASC == 0x20 || s.Sense.ASC == 0x24)
}

// skipIfUnsupported turns the error of an unsupported command into a skip.
func skipIfUnsupported(what string, err error) error {
	if isUnsupported(err) {
		return skipf("%s is not supported (%v): the host works without it", what, err)
	}
	return err
}

// mustSupport names the command in the error of an unsupported one.
func mustSupport(what string, err error) error {
	if isUnsupported(err) {
		return fmt.Errorf("%s is not supported (%w)", what, err)
	}
	return err
}

// serviceCDB returns a CDB of 16 bytes with a service action, and an allocation length at byte 10.
func serviceCDB(op, action byte, n uint32) []byte {
	cdb := make([]byte, 16)
	cdb[0], cdb[1] = op, action
	binary.BigEndian.PutUint32(cdb[10:], n)
	return cdb
}

// RW16 returns a CDB of 16 bytes with an LBA and a length in blocks.
func RW16(op, flags byte, lba uint64, n uint32) []byte {
	cdb := make([]byte, 16)
	cdb[0], cdb[1] = op, flags
	binary.BigEndian.PutUint64(cdb[2:], lba)
	binary.BigEndian.PutUint32(cdb[10:], n)
	return cdb
}

// rw10 returns a CDB of 10 bytes with an LBA and a length in blocks.
func rw10(op, flags byte, lba uint32, n uint16) []byte {
	cdb := make([]byte, 10)
	cdb[0], cdb[1] = op, flags
	binary.BigEndian.PutUint32(cdb[2:], lba)
	binary.BigEndian.PutUint16(cdb[7:], n)
	return cdb
}

// Operation codes.
const (
	opTestUnitReady = 0x00
	opRead16        = 0x88
	opWrite16       = 0x8a
)

// At returns the LBA at an offset in the allowed range, in bytes, for offsets below writesMin.
func (p *Probe) At(bytes int) uint64 { return p.Writes.First + uint64(bytes/p.BlockLen) }

// WriteAt stores whole blocks in the allowed range.
func (p *Probe) WriteAt(off int, data []byte) error {
	return p.Run(RW16(opWrite16, 0, p.At(off), uint32(len(data)/p.BlockLen)), data)
}

// ReadAt reads n bytes from the allowed range.
func (p *Probe) ReadAt(off, n int) ([]byte, error) {
	return p.Data(RW16(opRead16, 0, p.At(off), uint32(n/p.BlockLen)), n)
}

// filledBytes returns n bytes with one value.
func filledBytes(n int, v byte) []byte { return bytes.Repeat([]byte{v}, n) }

// timed runs f and returns its duration.
func timed(f func() error) (time.Duration, error) {
	began := time.Now()
	err := f()
	return time.Since(began), err
}

// orGood returns err, or an error "GOOD" for a command that should have failed.
func orGood(err error) error {
	if err == nil {
		return errGood
	}
	return err
}

var errGood = errors.New("GOOD")
