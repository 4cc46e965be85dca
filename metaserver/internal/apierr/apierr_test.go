package apierr

import "testing"

func TestBytes(t *testing.T) {
	for n, want := range map[uint64]string{
		0: "0 bytes", 1000: "1000 bytes", 1 << 10: "1KiB", 10 << 30: "10GiB", 3 << 29: "1536MiB", 1 << 50: "1PiB", 5 << 60: "5120PiB",
	} {
		if got := FormatBytes(n); got != want {
			t.Errorf("%d is %s, want %s", n, got, want)
		}
	}
}
