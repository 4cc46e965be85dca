package san

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

const (
	// transferMax limits a READ, and transferDefault one from a LUN without the page "block limits", in bytes.
	transferMax     = 1 << 20
	transferDefault = 256 << 10
	// pageMax limits a VPD page, in bytes.
	pageMax = 4096
	// lunsMax limits the LUNs of a target.
	lunsMax = 4096
)

var errNoDisk = errors.New("the LUN is not a disk")

// disk is what a LUN says about itself.
type disk struct {
	vendor, product string
	identity        *metav1.DiskIdentity
	size, block     int64
	// protected means that the blocks have protection information.
	protected bool
	// thin means that the LUN has deallocated blocks, and that they read as zeroes.
	thin bool
	// excluded means that a reservation of any kind keeps this login out.
	excluded bool
	// transfer is the size of the largest READ, in bytes.
	transfer int64
}

// describe examines a LUN. After an error, the result has what was found before it.
func (u unit) describe(ctx context.Context) (d disk, err error) {
	standard, err := u.inquiry(ctx)
	switch {
	case err != nil:
		return d, err
	case standard[0]>>5 != 0:
		return d, errNoUnit
	case standard[0] != 0:
		return d, errNoDisk
	}
	d.vendor, d.product = printable(standard[8:16]), printable(standard[16:32])
	// INQUIRY leaves unit attentions pending. A reservation may exclude this login, which has not registered yet.
	err = u.testReady(ctx)
	if d.excluded = conflicts(err); err != nil && !d.excluded {
		return d, err
	}
	if d.identity, err = u.identity(ctx); err != nil {
		return d, err
	}
	if err := u.capacity(ctx, &d); err != nil {
		return d, err
	}
	limits, err := u.page(ctx, 0xb0)
	d.transfer = transferDefault
	if len(limits) >= 8 {
		if d.transfer = int64(be.Uint32(limits[4:])) * d.block; d.transfer <= 0 || d.transfer > transferMax {
			d.transfer = transferMax
		}
	}
	return d, err
}

// unusable returns why a volume cannot have the disk's format, or "".
func (d disk) unusable() string {
	switch {
	case d.block != 512 && d.block != 4096:
		return fmt.Sprintf("its blocks have %d bytes, and a volume's have 512 or 4096; copy its data on a host instead", d.block)
	case d.protected:
		return "it is formatted with protection information, which a volume cannot store; copy its data on a host instead"
	}
	return ""
}

func printable(b []byte) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, string(b)))
}

// page returns a VPD page without its header, or nil if the LUN has none.
func (u unit) page(ctx context.Context, code byte) ([]byte, error) {
	// Old targets take only one byte of the allocation length.
	data, err := u.inquiryPage(ctx, code, math.MaxUint8)
	if unsupported(err) || err == nil && data[1] != code {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	length := 4 + int(be.Uint16(data[2:]))
	if length > math.MaxUint8 {
		if data, err = u.inquiryPage(ctx, code, min(length, pageMax)); err != nil {
			return nil, err
		}
	}
	if len(data) < length {
		return nil, fmt.Errorf("the VPD page %02Xh has %d of its %d bytes", code, len(data), length)
	}
	return data[4:length], nil
}

func (u unit) identity(ctx context.Context) (*metav1.DiskIdentity, error) {
	serial, err := u.page(ctx, 0x80)
	if err != nil {
		return nil, err
	}
	id := &metav1.DiskIdentity{Serial: serial}
	list, err := u.page(ctx, 0x83)
	for len(list) >= 4 {
		length := 4 + int(list[3])
		if length > len(list) {
			return nil, errors.New("the VPD page 83h ends within a designator")
		}
		if association := list[1] >> 4 & 3; association == 0 && length > 4 {
			id.Designators = append(id.Designators, list[:length:length])
		}
		list = list[length:]
	}
	return id, err
}

// sameIdentity ignores the order of the designators, which may depend on the controller.
func sameIdentity(a, b *metav1.DiskIdentity) bool {
	sorted := func(id *metav1.DiskIdentity) [][]byte {
		return slices.SortedFunc(slices.Values(id.GetDesignators()), bytes.Compare)
	}
	return bytes.Equal(a.GetSerial(), b.GetSerial()) && slices.EqualFunc(sorted(a), sorted(b), bytes.Equal)
}

func (u unit) capacity(ctx context.Context, d *disk) error {
	var last uint64
	data, err := u.readCapacity16(ctx)
	switch {
	case err == nil:
		const lbpmeAndLbprz = 0xc0
		last, d.block = be.Uint64(data), int64(be.Uint32(data[8:]))
		d.protected, d.thin = data[12]&1 != 0, data[14]&lbpmeAndLbprz == lbpmeAndLbprz
	case unsupported(err):
		if data, err = u.readCapacity10(ctx); err != nil {
			return err
		}
		if last, d.block = uint64(be.Uint32(data)), int64(be.Uint32(data[4:])); last == math.MaxUint32 {
			return errors.New("the LUN is too large for READ CAPACITY (10), and refuses READ CAPACITY (16)")
		}
	default:
		return err
	}
	if d.block == 0 || last >= 1<<62/uint64(d.block) {
		return fmt.Errorf("the LUN reports an impossible size: blocks of %d bytes up to number %d", d.block, last)
	}
	d.size = int64(last+1) * d.block
	return nil
}

// luns returns the numbers of a target's LUNs in order, and the addresses of those that a URL cannot name.
func (l *login) luns(ctx context.Context) (numbers []uint16, others []uint64, err error) {
	data, err := unit{l, 0}.reportLUNs(ctx, 8+8*lunsMax)
	if err != nil {
		return nil, nil, err
	}
	length := int64(be.Uint32(data))
	if length > int64(len(data)-8) {
		return nil, nil, fmt.Errorf("the target lists only %d of its %d LUNs; add the number of a LUN to the URL", len(data)/8-1, length/8)
	}
	for entry := range slices.Chunk(data[8:8+length&^7], 8) {
		const wellKnown = 0xc1
		address := be.Uint64(entry)
		if n := uint16(address>>48) & sanurl.LUNMax; wire.LUN(n) == address {
			numbers = append(numbers, n)
		} else if entry[0] != wellKnown {
			others = append(others, address)
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), others, nil
}
