package raftlog

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const testSpareSize = 64 << 10

// TestSparePool: spares are made up to the limit, given out but for the reserve, and come back; no name is used twice.
func TestSparePool(t *testing.T) {
	fs := vfstest.NewMem()
	p := newSparePool(fs, ".")
	p.markUsed(7)
	for i := range 3 {
		if made, err := p.prepare(testSpareSize, 2); made != (i < 2) || err != nil {
			t.Fatal(i, made, err)
		}
	}
	if n, bytes := p.count(); n != 2 || bytes != 2*testSpareSize {
		t.Error(n, bytes)
	}
	first, ok := p.take(false)
	if _, again := p.take(false); !ok || again {
		t.Error("the last spare was given out, or none")
	}
	last, ok := p.take(true)
	if _, again := p.take(true); !ok || again || last.name == first.name {
		t.Error(first, last, ok, again)
	}
	for _, sp := range []spareFile{first, last} {
		number, ok := parseNumberedName(sp.name, spareSuffix)
		if info, err := fs.Stat(sp.name); err != nil || info.Size != testSpareSize || !ok || number <= 7 {
			t.Error(sp, info, number, err)
		}
	}
	p.put(first)
	if sp, ok := p.take(true); !ok || sp != first || p.nextName() == first.name {
		t.Error(sp, ok)
	}
}

// TestSparePoolOnFullDisk: a disk that is full leaves neither a file nor a place that is taken.
func TestSparePoolOnFullDisk(t *testing.T) {
	full := true
	fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if full && op.Kind == vfstest.OpWriteAt {
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	})
	p := newSparePool(fs, ".")
	if made, err := p.prepare(testSpareSize, 1); made || !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(made, err)
	}
	if names, err := fs.List("."); err != nil || len(names) != 0 {
		t.Error(names, err)
	}
	full = false
	if made, err := p.prepare(testSpareSize, 1); !made || err != nil {
		t.Error(made, err)
	}
}

// TestNumberedNames: only what Name makes is a name.
func TestNumberedNames(t *testing.T) {
	if n, ok := parseNumberedName(numberedName(0xabc, ".log"), ".log"); !ok || n != 0xabc {
		t.Error(n, ok)
	}
	for _, name := range []string{"", ".log", "abc.log", numberedName(0xabc, ".spare"), "0000000000000ABC.log", "00000000000000000abc.log", "000000000000000g.log"} {
		if n, ok := parseNumberedName(name, ".log"); ok {
			t.Errorf("%q is %x", name, n)
		}
	}
}
