package layout

import "testing"

// TestLostBase: a lost base covers exactly the blocks below the volume's size, in any geometry.
func TestLostBase(t *testing.T) {
	for _, g := range [][3]uint32{{16, 16, 1}, {16, 4, 3}, {16, 1, 5}, {32, 32, 64}} {
		for size := int64(512); size < int64(g[0]*g[2])*BlockSize*5/2; size += 512 + size/7/512*512 {
			m := &Map{Size: size, ChunkSize: g[0] * BlockSize, StripeUnit: g[1] * BlockSize, StripeCount: g[2]}
			b := LostBase(m)
			if v := LostVersionBase(m); !b.Lost() || b.OfLostVersion() || !v.OfLostVersion() || v.Loss() != b || !b.Before(1) {
				t.Fatalf("%+v has the bases %v and %v", m, b, v)
			}
			u := UnfilledBase(m)
			if !u.Lost() || !u.Unfilled() || b.Unfilled() || u.OfLostVersion() || u.OfVersion() != b || u.LostBlocks(0) != b.LostBlocks(0) {
				t.Fatalf("%+v has the bases %v and %v", m, b, u)
			}
			for chunk := range 4 * g[2] {
				for block := range g[0] {
					if lost := block < b.LostBlocks(chunk); lost != (m.Offset(chunk, block*BlockSize) < size) {
						t.Fatalf("%+v: block %d of chunk %d is lost: %v", m, block, chunk, lost)
					}
				}
			}
		}
	}
	for _, b := range []Base{{}, {Volume: 1, Version: 1}, {Volume: lostMark, Version: 1}, {Volume: ^VolumeID(0), Version: 1}} {
		if b.Lost() || b.Unfilled() || b.OfVersion() != b || b.Loss().Is() || b.LostBlocks(0) != 0 {
			t.Errorf("%v is lost", b)
		}
	}
}
