package raftlog

import (
	"bytes"
	"errors"
	"hash/crc32"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// FuzzWalk gives recovery any bytes for a segment.
func FuzzWalk(f *testing.F) {
	l := Log{}
	l.active = &segment{number: 1, size: 1 << 16, seed: codec.Seed(testID, 1)}
	l.nextSeq = 1
	l.begin(0)
	g := &Group{id: 1}
	l.steps = []step{{g: g, entries: run(1, 3, 1, 20), save: true}, {g: g, reset: true}, {g: g, remove: true}}
	for i := range l.steps {
		l.encode(&l.steps[i])
	}
	fs := vfstest.NewMem()
	file, err := fs.Create("segment")
	if err != nil {
		f.Fatal(err)
	}
	batch := make([]byte, len(l.buf))
	if err := errors.Join(l.out.open(fs, "segment", file, 0, nil), l.write(false), l.out.close()); err != nil {
		f.Fatal(err)
	}
	_, err = file.ReadAt(batch, 0)
	if err := errors.Join(err, file.Close()); err != nil {
		f.Fatal(err)
	}
	f.Add(bytes.Clone(batch), uint32(0))
	f.Add(bytes.Clone(batch), uint32(100))
	f.Add(batch[:70], uint32(9))
	f.Add([]byte{}, uint32(0))
	f.Fuzz(func(t *testing.T, b []byte, flip uint32) {
		if n := uint32(len(b)) * 8; flip > 0 && n > 0 {
			b = bytes.Clone(b)
			b[flip%n/8] ^= 1 << (flip % 8)
		}
		c := codec.Chain{Buf: b, Seed: l.active.seed}
		r := newRecovery(newLog(fs, ".", Options{}))
		tail, _, err := r.findEnd(l.active, &c)
		if err == nil {
			_ = r.walk(l.active, &c, true)
		}
		if tail.Off > len(b) || err == nil && c.Off > tail.Off {
			t.Fatalf("walked to %d and %d of %d", tail.Off, c.Off, len(b))
		}
	})
}

// TestFormatStays: a log is byte for byte what it was.
func TestFormatStays(t *testing.T) {
	fs := vfstest.NewMem()
	l, _ := openSide(t, fs)
	mustAppend(t, l, Update{Copyset: 1, HardState: hard(2, 3, 0), Entries: run(1, 3, 1, 100)}, Update{Copyset: 2, Reset: &ResetPoint{Index: 9, Term: 4}})
	mustAppend(t, l, Update{Copyset: 1, Entries: run(3, 3, 2, 1000), HardState: hard(2, 3, 2)}, Update{Copyset: 3})
	mustAppend(t, l, Update{Copyset: 1, TruncateTo: 2}, Update{Copyset: 3, Remove: true})
	mustClose(t, l)
	const written = 0x52ea74f7
	if sum := crc32.ChecksumIEEE(readFile(t, fs, "0000000000000001.log")); sum != written {
		t.Errorf("the segment has the checksum %#x, not %#x", sum, written)
	}
}
