package payload

import (
	"bytes"
	"testing"
)

// TestNew: the requested byte is aligned, a header with checksums fits before the data, and the usual sizes waste little.
func TestNew(t *testing.T) {
	for _, data := range []int{0, pooledMin, pooledMin + 512, 128 << 10, 1 << 20, 3<<20 + Align, pooledMax, pooledMax + 1<<20} {
		for _, at := range []int{0, 1, 61, Align - 1} {
			n := at + data + data/1024 + 1
			b, p := New(n, at)
			if len(p) != n || cap(p) != n || address(p[at:])%Align != 0 {
				t.Errorf("New(%d, %d): %d of %d bytes at %#x", n, at, len(p), cap(p), address(p))
			}
			head := 96 + data/1024
			if wide := b.Widen(p, head); len(wide) != head+n || &wide[head] != &p[0] {
				t.Errorf("New(%d, %d): no space for a header", n, at)
			}
			if data >= 1<<20 && data&(data-1) == 0 && at < 100 && len(b.mem) > data+data/100 {
				t.Errorf("New(%d, %d) takes %d bytes", n, at, len(b.mem))
			}
			b.Release()
		}
	}
}

func TestWidenStaysInside(t *testing.T) {
	b, p := New(pooledMin, 0)
	other, q := New(pooledMin, 0)
	if b.Widen(q, 1) != nil || other.Widen(p, 1) != nil || b.Widen(p, 2*Align) != nil || b.Widen(nil, 1) != nil || (*Buffer)(nil).Widen(p, 1) != nil {
		t.Error("a slice reaches outside its buffer")
	}
}

// TestReferences: a buffer is intact until its last reference is released, and a wrong count panics.
func TestReferences(t *testing.T) {
	b, p := New(pooledMin, 0)
	want := bytes.Repeat([]byte{7}, len(p))
	copy(p, want)
	b.Retain().Release()
	if other, _ := New(pooledMin, 0); other == b || !bytes.Equal(p, want) {
		t.Fatal("a buffer with a reference was reused")
	}
	poison(want)
	b.Release()
	if !bytes.Equal(p, want) {
		t.Error("a free buffer is not poisoned")
	}
	for name, misuse := range map[string]func(*Buffer){"Retain": func(b *Buffer) { b.Retain() }, "Release": (*Buffer).Release} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s of a free buffer did not panic", name)
				}
			}()
			misuse(&Buffer{})
		}()
	}
}
