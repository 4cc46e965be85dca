package blockstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestImageWithDamage: an image continues at an unreadable block. The receiver gets the good copy if there is one.
// Otherwise only that block is damaged there, and the good copy repairs it later.
func TestImageWithDamage(t *testing.T) {
	const blocks = 100
	data := pattern(1, blocks*layout.BlockSize)
	blockOf := func(b uint32) []byte { return data[b*layout.BlockSize:][:layout.BlockSize] }
	from, fs := openTraced(t)
	c := spaced(t, from, data, rand.New(rand.NewPCG(1, 2)).Perm(blocks), 0)
	to, _ := openTraced(t)
	if _, err := transfer(t, c, to); err != nil {
		t.Fatal(err)
	}
	fs.bad = fs.last
	_, err := transfer(t, c, to)
	var bad *ChecksumError
	if !errors.As(err, &bad) {
		t.Fatalf("without OnDamage: %v", err)
	}
	send := func(parts bool, good []byte) (*Copyset, []*ChecksumError, error) {
		im, err := c.Image(nil)
		if err != nil {
			t.Fatal(err)
		}
		defer im.Close()
		im.OnDamagedBlock(func(DamagedBlock) ([]byte, error) { return good, nil })
		in, err := to.NewInstaller(c.ID())
		if err != nil {
			t.Fatal(err)
		}
		defer in.Abort()
		if parts {
			err = sendParts(im, in, false)
		} else {
			_, err = im.WriteTo(in)
		}
		if err != nil {
			return nil, nil, err
		}
		got, err := in.Finish()
		return got, in.Damaged(), err
	}
	for _, parts := range []bool{false, true} {
		if _, _, err := send(parts, pattern(2, layout.BlockSize)); !errors.As(err, new(*ChecksumError)) {
			t.Errorf("with a wrong copy: %v", err)
		}
		got, damaged, err := send(parts, blockOf(bad.Block))
		if err != nil || len(damaged) != 0 {
			t.Fatalf("with a good copy: %v, %v", damaged, err)
		}
		mustRead(t, got, chunk0, 0, data)

		got, damaged, err = send(parts, nil)
		if err != nil || len(damaged) != 1 || damaged[0].Block != bad.Block {
			t.Fatalf("without a copy: %v, %v", damaged, err)
		}
		p := make([]byte, layout.BlockSize)
		for b := range uint32(blocks) {
			_, err := got.Read(chunk0, b*layout.BlockSize, p, nil)
			if errors.As(err, new(*ChecksumError)) != (b == bad.Block) || err == nil && !bytes.Equal(p, blockOf(b)) {
				t.Fatalf("block %d, while %d is damaged: %v", b, bad.Block, err)
			}
		}
		if err := got.Repair(chunk0, bad.Block*layout.BlockSize, blockOf(bad.Block)); err != nil {
			t.Fatal(err)
		}
		mustRead(t, got, chunk0, 0, data)
	}
}
