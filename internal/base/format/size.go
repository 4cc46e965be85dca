package format

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// sizeMax is the largest size.
const sizeMax = 1<<63 - 1

type sizeUnit struct {
	letter string
	bytes  uint64
}

// sizeUnits are binary, as in qemu-img and lvcreate.
var sizeUnits = []sizeUnit{{"E", 1 << 60}, {"P", 1 << 50}, {"T", 1 << 40}, {"G", 1 << 30}, {"M", 1 << 20}, {"K", 1 << 10}}

// sizeForm matches a number with an optional fraction and an optional unit: a letter, optionally followed by "i", "iB"
// or "B".
var sizeForm = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)\s*(?:([KMGTPE])I?B?|B)?$`)

// sizeGrain is the multiple, in bytes, to which a fractional size is rounded up: 0.1GiB is not a whole number of
// blocks.
const sizeGrain = 4096

// ParseSize parses "10GiB", "10G", "10 GB", "1.5T" or a plain number of bytes. "GB" is 2^30 bytes too, as Windows and
// ESXi show it, so a size is never smaller than was meant.
func ParseSize(text string) (int64, error) {
	m := sizeForm.FindStringSubmatch(strings.ToUpper(strings.TrimSpace(text)))
	if difference := strings.TrimLeft(text, "+-"); m == nil && difference != text && sizeForm.MatchString(strings.ToUpper(difference)) {
		return 0, fmt.Errorf("%q is a relative size: specify the total size, such as 10G", text)
	}
	if m == nil {
		return 0, fmt.Errorf("%q is not a size: expected a number with K, M, G, T or P, such as 10G or 1.5TiB, or plain bytes", text)
	}
	unit := uint64(1)
	for _, u := range sizeUnits {
		if u.letter == m[2] {
			unit = u.bytes
		}
	}
	n, _ := new(big.Rat).SetString(m[1]) // sizeForm has matched a decimal number
	n.Mul(n, new(big.Rat).SetUint64(unit))
	if !n.IsInt() {
		if unit == 1 {
			return 0, fmt.Errorf("%q is not a whole number of bytes", text)
		}
		n.Quo(n, big.NewRat(sizeGrain, 1))
		whole := new(big.Int).Quo(n.Num(), n.Denom())
		n.SetInt(whole.Mul(whole.Add(whole, big.NewInt(1)), big.NewInt(sizeGrain)))
	}
	if n.Cmp(new(big.Rat).SetInt64(sizeMax)) > 0 {
		return 0, fmt.Errorf("%q is too large", text)
	}
	return n.Num().Int64(), nil
}

// unitOf returns the largest unit that does not exceed n, but at least KiB.
func unitOf(n uint64) sizeUnit {
	for _, u := range sizeUnits {
		if n >= u.bytes {
			return u
		}
	}
	return sizeUnits[len(sizeUnits)-1]
}

func (u sizeUnit) name() string { return u.letter + "iB" }

// decimal formats n bytes as a number of u, with one decimal.
func (u sizeUnit) decimal(n uint64) string {
	return strconv.FormatFloat(float64(n)/float64(u.bytes), 'f', 1, 64)
}

// Size formats a number of bytes in the largest binary unit that does not exceed it, with one decimal unless it is a
// whole number: "512", "1GiB", "1.0GiB", "1.5GiB".
func Size(n uint64) string {
	u := unitOf(n)
	switch {
	case n < u.bytes:
		return strconv.FormatUint(n, 10)
	case n%u.bytes == 0:
		return strconv.FormatUint(n/u.bytes, 10) + u.name()
	}
	return u.decimal(n) + u.name()
}

// SizeWithUnit is like Size, but also names the unit of a size below 1 KiB: "512 bytes".
func SizeWithUnit(n uint64) string {
	if n < 1<<10 {
		return fmt.Sprintf("%d bytes", n)
	}
	return Size(n)
}

// RoundedSize is like SizeWithUnit, but omits a decimal of 0 even if the size is not a whole number.
func RoundedSize(n uint64) string { return strings.Replace(SizeWithUnit(n), ".0", "", 1) }

// EstimatedSize formats a measured or predicted size for a sentence, always with one decimal: "0.5 KiB", "1.0 GiB".
func EstimatedSize(n uint64) string {
	u := unitOf(n)
	return u.decimal(n) + " " + u.name()
}

// ExactSize formats a size without rounding, in the largest binary unit that divides it: "1000 bytes", "1536MiB".
func ExactSize(n uint64) string {
	for _, u := range sizeUnits[1:] { // up to PiB
		if n > 0 && n%u.bytes == 0 {
			return strconv.FormatUint(n/u.bytes, 10) + u.name()
		}
	}
	return fmt.Sprintf("%d bytes", n)
}
