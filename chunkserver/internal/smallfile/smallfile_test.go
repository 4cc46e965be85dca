package smallfile

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestReplace(t *testing.T) {
	fs := vfstest.NewMem()
	if err := fs.MkdirAll("d"); err != nil {
		t.Fatal(err)
	}
	f := File{FS: fs, Dir: "d", Name: "X", Magic: "magic678", Version: 2}
	if b, err := f.Read(); b != nil || err != nil {
		t.Fatalf("no file: %v %v", b, err)
	}
	for _, want := range [][]byte{[]byte("one"), {}, []byte("a longer one")} {
		if err := f.Replace(want); err != nil {
			t.Fatal(err)
		}
		if b, err := f.Read(); err != nil || b == nil || !bytes.Equal(b, want) {
			t.Fatalf("%q: %q %v", want, b, err)
		}
	}
	newer, other := f, f
	newer.Version = 1
	other.Magic = "another8"
	if _, err := newer.Read(); !errors.As(err, new(*VersionError)) {
		t.Errorf("a newer version: %v", err)
	}
	if _, err := other.Read(); !errors.As(err, new(*DamagedError)) {
		t.Errorf("another magic: %v", err)
	}
}

func TestDamage(t *testing.T) {
	fs := vfstest.NewMem()
	f := File{FS: fs, Dir: ".", Name: "X", Magic: "magic678", Version: 1}
	if err := f.Replace([]byte("the record")); err != nil {
		t.Fatal(err)
	}
	file, err := fs.Open("X", vfs.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	size, _ := file.Size()
	for at := range size {
		var b [1]byte
		if _, err := file.ReadAt(b[:], at); err != nil {
			t.Fatal(err)
		}
		_, _ = file.WriteAt([]byte{b[0] ^ 4}, at)
		if _, err := f.Read(); err == nil {
			t.Errorf("a flipped bit in byte %d was not seen", at)
		}
		_, _ = file.WriteAt(b[:], at)
	}
	for n := size - 1; n >= 0; n-- {
		if err := file.Truncate(n); err != nil {
			t.Fatal(err)
		}
		if _, err := f.Read(); err == nil {
			t.Errorf("a file cut at %d was taken", n)
		}
	}
}

func TestCrash(t *testing.T) {
	for seed := range uint64(50) {
		fs := vfstest.NewMem()
		if err := fs.MkdirAll("d"); err != nil {
			t.Fatal(err)
		}
		if err := vfs.SyncDir(fs, "."); err != nil {
			t.Fatal(err)
		}
		f := File{FS: fs, Dir: "d", Name: "X", Magic: "magic678", Version: 1}
		for _, v := range []string{"old", "new"} {
			if err := f.Replace([]byte(v)); err != nil {
				t.Fatal(err)
			}
			f.FS = fs.Crash(rand.New(rand.NewPCG(seed, 1)))
			if b, err := f.Read(); err != nil || string(b) != v {
				t.Fatalf("seed %d: %q %v after %q was written", seed, b, err, v)
			}
			f.FS = fs
		}
	}
}

// TestWithoutDescriptors: whichever file can not be opened, Replace tells the truth about which record is there.
func TestWithoutDescriptors(t *testing.T) {
	for left := 0; ; left++ {
		n := left
		fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpCreate || op.Kind == vfstest.OpOpen || op.Kind == vfstest.OpOpenDir {
				n--
				if n == -1 {
					return vfstest.Fault{Err: syscall.EMFILE}
				}
			}
			return vfstest.Fault{}
		})
		f := File{FS: fs, Dir: ".", Name: "X", Magic: "magic678", Version: 1}
		err := f.Replace([]byte("new"))
		if err != nil && !errors.Is(err, syscall.EMFILE) {
			t.Fatal(err)
		}
		missed := n < 0
		n = 100
		if b, rerr := f.Read(); rerr != nil || (b != nil) != (err == nil) {
			t.Errorf("after %d files: %v, and there is %q (%v)", left, err, b, rerr)
		}
		if !missed {
			if left < 2 {
				t.Errorf("it opens %d files: the test can not fail", left)
			}
			return
		}
	}
}
