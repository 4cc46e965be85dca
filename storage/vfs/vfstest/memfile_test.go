package vfstest

import "testing"

// TestWriteback checks that what a file keeps apart is bounded.
func TestWriteback(t *testing.T) {
	f, err := NewMem().Create("f")
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 1<<20)
	for i := range int64(memWriteback>>20 + 1) {
		if _, err := f.WriteAt(b, i<<20); err != nil {
			t.Fatal(err)
		}
	}
	if n := f.(*memFile).node.changedBytes; n > memWriteback {
		t.Errorf("%d bytes are kept", n)
	}
}
