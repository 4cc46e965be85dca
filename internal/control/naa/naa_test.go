package naa

import "testing"

// TestMark: stored designators depend on this encoding, so it never changes.
func TestMark(t *testing.T) {
	plain := [16]byte{0x60, 0x2A, 0x51, 0xA7, 1, 2, 3, 4, '1', '2', '3', '4', '5', '6', '7', '8'}
	want := plain
	copy(want[4:], "\x60\x87\x80\x9A")
	if got := Mark(plain); got != want || !Marked(got) || Marked(plain) {
		t.Errorf("got % X, want % X", got, want)
	}
}
