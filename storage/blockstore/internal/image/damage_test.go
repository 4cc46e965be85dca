package image

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TestPlaceholder: a receiver accepts the placeholder of a block's checksum, and nothing that only resembles it.
func TestPlaceholder(t *testing.T) {
	const crc = 0x12345678
	altered := placeholder(crc)
	altered[100] = 1
	for name, x := range map[string]struct {
		data []byte
		ok   bool
	}{"its own": {placeholder(crc), true}, "another block's": {placeholder(crc + 1), false}, "altered": {altered, false}} {
		in := Receiver{staging: new(Staging)}
		damaged, err := in.verify(Run{CRCs: []uint32{crc}, Data: x.data})
		if (err == nil) != x.ok || damaged != x.ok || (len(in.Damaged) == 1) != x.ok || extent.Checksum(x.data) == crc {
			t.Errorf("%s: %v, damaged: %v", name, err, in.Damaged)
		}
	}
}
