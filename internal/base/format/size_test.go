package format

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for _, c := range []struct {
		in   string
		want int64
		err  string
	}{
		{"10G", 10 << 30, ""},
		{"10g", 10 << 30, ""},
		{"10Gi", 10 << 30, ""},
		{"10GiB", 10 << 30, ""},
		{"10gib", 10 << 30, ""},
		{"10 GiB", 10 << 30, ""},
		{" 512MiB ", 512 << 20, ""},
		{"1K", 1024, ""},
		{"1.5TiB", 3 << 39, ""},
		{"1PiB", 1 << 50, ""},
		{"7E", 7 << 60, ""},
		{"0.1G", 107376640, ""}, // 107374182.4, in whole blocks
		{"4294967296", 4 << 30, ""},
		{"10b", 10, ""},
		{"0", 0, ""},
		{"9223372036854775807", sizeMax, ""},
		{"10 GB", 10 << 30, ""},
		{"4kb", 4096, ""},
		{"1.5", 0, "not a whole number of bytes"},
		{"", 0, "not a size"},
		{"GiB", 0, "not a size"},
		{"-1GiB", 0, "is a relative size"},
		{"+1", 0, "is a relative size: specify the total size"},
		{"-5G", 0, "is a relative size: specify the total size"},
		{"1,5G", 0, "not a size"},
		{"1e3", 0, "not a size"},
		{"0x10", 0, "not a size"},
		{"10GiBs", 0, "not a size"},
		{"8EiB", 0, "too large"},
		{"18446744073709551616", 0, "too large"},
	} {
		got, err := ParseSize(c.in)
		switch {
		case c.err == "" && (err != nil || got != c.want):
			t.Errorf("%q: %d, %v", c.in, got, err)
		case c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)):
			t.Errorf("%q: %v, want %q", c.in, err, c.err)
		}
	}
}

func TestText(t *testing.T) {
	for n, want := range map[uint64]string{
		0: "0", 1023: "1023", 1024: "1KiB", 1536: "1.5KiB", 4 << 30: "4GiB", 5<<40 + 1: "5.0TiB", 1 << 50: "1PiB",
	} {
		if got := Size(n); got != want {
			t.Errorf("%d: %q, want %q", n, got, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"4GiB", "4GB", "1", "", "kk", "9k", "0.00000001T"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if n, err := ParseSize(s); err == nil && n < 0 {
			t.Errorf("%q is %d", s, n)
		}
	})
}

func TestSizeStyles(t *testing.T) {
	// The columns are SizeWithUnit, RoundedSize, EstimatedSize and ExactSize.
	for n, want := range map[uint64][4]string{
		0:            {"0 bytes", "0 bytes", "0.0 KiB", "0 bytes"},
		1000:         {"1000 bytes", "1000 bytes", "1.0 KiB", "1000 bytes"},
		1 << 10:      {"1KiB", "1KiB", "1.0 KiB", "1KiB"},
		10 << 30:     {"10GiB", "10GiB", "10.0 GiB", "10GiB"},
		1<<30 + 4096: {"1.0GiB", "1GiB", "1.0 GiB", "1048580KiB"},
		3 << 29:      {"1.5GiB", "1.5GiB", "1.5 GiB", "1536MiB"},
		1 << 50:      {"1PiB", "1PiB", "1.0 PiB", "1PiB"},
		5 << 60:      {"5EiB", "5EiB", "5.0 EiB", "5120PiB"},
	} {
		got := [4]string{SizeWithUnit(n), RoundedSize(n), EstimatedSize(n), ExactSize(n)}
		if got != want {
			t.Errorf("%d: %q, want %q", n, got, want)
		}
	}
}
