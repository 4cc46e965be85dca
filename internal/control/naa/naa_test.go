package naa

import "testing"

// TestLargeUnmap: stored designators depend on this encoding, so it never changes.
func TestLargeUnmap(t *testing.T) {
	plain := [16]byte{0x60, 0x2A, 0x51, 0xA7, 1, 2, 3, 4, '1', '2', '3', '4', '5', '6', '7', '8'}
	want := plain
	copy(want[4:], "\x60\x87\x80\x9A")
	if got := WithLargeUnmap(plain); got != want || !HasLargeUnmap(got) || HasLargeUnmap(plain) {
		t.Errorf("got % X, want % X", got, want)
	}
}
