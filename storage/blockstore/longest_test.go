package blockstore

import (
	"errors"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// longest lets the data file of a disk be n bytes long, as ext4 does with 16 TiB. shown says that holes are refused behind that too.
func longest(d *testDisk, n int64, shown bool) vfs.FS {
	return vfstest.NewFault(d.fs, func(op vfstest.Op) vfstest.Fault {
		asks := op.Kind == vfstest.OpPreallocate || op.Kind == vfstest.OpPunchHole && shown
		if asks && op.Base() == disk.BlocksName && op.Offset > n-op.Length {
			return vfstest.Fault{Err: syscall.EFBIG}
		}
		return vfstest.Fault{}
	})
}

// TestLongestFile: the file system has room, and its files can not be longer. The store is full then, the disk has not failed, and what is
// given back can be written again. Where the file system shows it, the store knows that from its start on.
func TestLongestFile(t *testing.T) {
	const most, step, reserve = 16 << 20, 1 << 20, 2 << 20
	for _, shown := range []bool{false, true} {
		d := newDisk(t)
		d.opts.GrowStep = 4 << 20
		d.opts.Reserve = reserve
		fs := longest(d, most, shown)
		s, err := d.tryOpen(fs)
		if err != nil {
			t.Fatal(err)
		}
		if u := s.Usage(); shown && (u.Capacity != most || u.Free != most-layout.BlockSize) {
			t.Errorf("before the first write: %+v", u)
		}
		c := create(t, s, 1)
		n := uint32(0)
		for ; err == nil; n += step {
			err = c.Write(chunk0, n, pattern(1, step), nil)
		}
		n -= step
		if !errors.Is(err, ErrNoSpace) || errors.As(err, new(*IOError)) || n < most-reserve-2*step {
			t.Fatalf("after %d bytes: %v", n, err)
		}
		if u := s.Usage(); u.Capacity > most || u.Free > most-int64(n) {
			t.Errorf("after %d bytes: %+v", n, u)
		}
		if err := c.Discard(chunk0, 0, 8<<20); err != nil {
			t.Fatal(err)
		}
		mustCommit(t, s, c.Freeze(nil))
		for at := uint32(0); at < 4<<20; at += step {
			mustWrite(t, c, chunk0, at, pattern(2, step))
		}
		mustCommit(t, s, c.Freeze(nil))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if s, err = d.tryOpen(fs); err != nil {
			t.Fatal(err)
		}
		if u := s.Usage(); shown && (u.Capacity != most || u.Free > most-int64(n)+4<<20) {
			t.Errorf("after a restart: %+v", u)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
