package chunkserver

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// contents returns the checksums of all files below dir.
func contents(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	out := map[string][32]byte{}
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.Open(p)
		if err != nil {
			return err
		}
		h := sha256.New()
		_, err = io.Copy(h, f) // the files are large and mostly preallocated
		out[p] = [32]byte(h.Sum(nil))
		return errors.Join(err, f.Close())
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// flipped changes a byte of a file until undo is called.
func flipped(t *testing.T, name string, off int64) (undo func()) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	if _, err := f.ReadAt(b[:], off); err != nil {
		t.Fatal(err)
	}
	write := func() {
		b[0] ^= 0x20
		if _, err := f.WriteAt(b[:], off); err != nil {
			t.Fatal(err)
		}
	}
	write()
	return func() {
		write()
		_ = f.Close()
	}
}

// find returns the offset of the first occurrence of want in a file.
func find(t *testing.T, name string, want []byte) int64 {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // only read
	const step = 1 << 20
	buf := make([]byte, step+len(want))
	for off := int64(0); ; off += step {
		n, err := f.ReadAt(buf, off)
		if at := bytes.Index(buf[:n], want); at >= 0 {
			return off + int64(at)
		}
		if err != nil {
			t.Fatalf("%s does not hold %q: %v", name, want, err)
		}
	}
}

// TestFsckOfUnalignedPayload: the padded last block of a payload is no finding, but damage to the bytes in it is.
func TestFsckOfUnalignedPayload(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbedOf(t, 3, time.Hour)
		leader := b.leader()
		b.nodes[leader].s.mu.host.SideloadUnaligned(true)
		end := bytes.Repeat([]byte("the end "), 512/8)
		w := request(chunkv1.Op_OP_WRITE, 64, 1, append(make([]byte, 32*layout.BlockSize), end...))
		w.Length = uint32(len(w.GetData()))
		c := b.dial(leader)
		if r := c.do(w)[2]; r.GetStatus() != chunkv1.Status_STATUS_OK {
			t.Fatal(r)
		}
		c.close()
		dir := b.nodes[leader].dir
		for id := range b.nodes {
			b.halt(id)
		}
		if r, err := Fsck(t.Context(), dir, true, nil); err != nil || r.Total != 0 || r.Sideloaded != 33 {
			t.Fatalf("%+v, %v", r, err)
		}
		blocks := dir + "/store/blocks"
		defer flipped(t, blocks, find(t, blocks, end))()
		if r, err := Fsck(t.Context(), dir, true, nil); err != nil || r.Total != 1 {
			t.Errorf("after the damage: %+v, %v", r, err)
		}
	})
}

// TestFsck checks the directory of a chunkserver that was stopped, whole and with damage of each kind.
func TestFsck(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbedOf(t, 3, 20*time.Millisecond)
		leader := b.leader()
		c := b.dial(leader)
		small := bytes.Repeat([]byte("smallone"), layout.BlockSize/8)
		large := bytes.Repeat([]byte("largeone"), 32*layout.BlockSize/8)
		copy(large[3*layout.BlockSize:], bytes.Repeat([]byte("the 4th "), layout.BlockSize/8))
		w := request(chunkv1.Op_OP_WRITE, 64, 1, large)
		w.Length = uint32(len(large))
		if r := c.do(w)[2]; r.GetStatus() != chunkv1.Status_STATUS_OK {
			t.Fatal(r)
		}
		if r := c.do(request(chunkv1.Op_OP_WRITE, 7, 2, small))[3]; r.GetStatus() != chunkv1.Status_STATUS_OK {
			t.Fatal(r)
		}
		c.close()
		dir := b.nodes[1].dir
		check := func(data bool) (*FsckReport, error) { return Fsck(t.Context(), dir, data, nil) }
		if _, err := check(true); err == nil || !strings.Contains(err.Error(), "stop its chunkserver first") {
			t.Fatalf("of a chunkserver that runs: %v", err)
		}
		b.awaitCheckpoint(1, b.nodes[leader].s.mu.host.Group(1).Applied())
		for id := range b.nodes {
			b.halt(id)
		}
		before := contents(t, dir)
		r, err := check(true)
		if err != nil || r.Total != 0 || r.Copysets != 3 || r.Chunkserver != 1 || r.Blocks != 33 || r.Sideloaded != 32 || r.Verified != 65 {
			t.Fatalf("%+v, %v", r, err)
		}
		after := contents(t, dir)
		for name, sum := range before {
			if after[name] != sum {
				t.Errorf("%s was changed", name)
			}
		}
		if len(after) != len(before) {
			t.Errorf("%d files instead of %d", len(after), len(before))
		}
		expect := func(what string, undo func(), data bool, want ...string) {
			t.Helper()
			defer undo()
			r, err := check(data)
			if err != nil || r.Total != len(want) || len(r.Findings) != len(want) {
				t.Errorf("%s: %v, %v", what, r, err)
				return
			}
			for i, f := range r.Findings {
				if !strings.Contains(f.String(), want[i]) {
					t.Errorf("%s: found %q, want %q", what, f, want[i])
				}
			}
		}
		blocks := dir + "/store/blocks"
		at := find(t, blocks, []byte("smallone"))
		expect("a small write", flipped(t, blocks, at+100), true, "data: copyset 1: volume 9 chunk 2 block 7 (address ")
		expect("a small write, unread", flipped(t, blocks, at+100), false)
		at = find(t, blocks, []byte("the 4th "))
		expect("a large write", flipped(t, blocks, at+100), true, "data: copyset 1: volume 9 chunk 2 block 67 (address ", "data: copyset 1: entry ")
		segments, err := filepath.Glob(dir + "/log/*.log")
		if err != nil || len(segments) != 1 {
			t.Fatal(segments, err)
		}
		at = find(t, segments[0], []byte("smallone"))
		expect("the log", flipped(t, segments[0], at+100), true, "log: copyset 1: raftlog: corrupt: "+filepath.Base(segments[0]))
		expect("the identity", flipped(t, dir+"/CHUNKSERVER", 20), true, "identity: ", "log: not checked")
		if !testing.Short() { // each check reads a whole log segment
			expect("the log's header", flipped(t, segments[0], 20), true, "log: raftlog: corrupt: "+filepath.Base(segments[0]))
			expect("the list of peers", flipped(t, dir+"/PEERS", 20), true, "identity: ")
			expect("the store's identity", flipped(t, dir+"/store/IDENTITY", 20), true, "index: ")
			expect("the data file's header", flipped(t, blocks, 20), true, "index: ")
			hidden := func(name string) func() {
				if err := os.Rename(name, name+"-away"); err != nil {
					t.Fatal(err)
				}
				return func() { _ = os.Rename(name+"-away", name) }
			}
			expect("no log", hidden(segments[0]), true, "log: ")
			expect("no peers", hidden(dir+"/PEERS"), true, "copyset 1: has data but no peer", "copyset 2: ", "copyset 3: ")
		}
		if r, err := check(true); err != nil || r.Total != 0 {
			t.Errorf("at the end: %+v, %v", r, err)
		}
		if _, err := Fsck(context.Background(), t.TempDir(), true, nil); err == nil {
			t.Error("an empty directory was checked")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := Fsck(ctx, dir, true, nil); err == nil {
			t.Error("a check that was ended is no error")
		}
	})
}
