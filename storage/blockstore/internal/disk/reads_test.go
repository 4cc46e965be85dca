package disk

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// filledFile returns a data file with random bytes in blocks 1 to n-1, and the content of all n blocks.
func filledFile(t *testing.T, n int, inject vfstest.Injector) (*File, []byte) {
	t.Helper()
	b := NewFile(vfstest.NewFault(vfstest.NewMem(), inject), "/", 0, 0, 1<<20, 1)
	if err := errors.Join(b.Format([16]byte{}), b.Open([16]byte{})); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	content := vfs.Aligned(n*layout.BlockSize + 1)[1:] // unaligned, so that it is copied
	_, _ = rand.NewChaCha8([32]byte{}).Read(content[layout.BlockSize:])
	if err := b.WriteRuns([]extent.Run{{Start: 1, N: 7}, {Start: 8, N: uint32(n - 8)}}, content[layout.BlockSize:]); err != nil {
		t.Fatal(err)
	}
	return b, content
}

// entriesAt returns the entries of the blocks at the addresses, and their bytes.
func entriesAt(content []byte, addrs []int) (ents []extent.Entry, data []byte) {
	for _, at := range addrs {
		block := blocksAt(content, at, 1)
		ents = append(ents, extent.Entry{Addr: extent.Addr(at), CRC: extent.Checksum(block)})
		data = append(data, block...)
	}
	return ents, data
}

func ascending(first, n int) []int {
	addrs := make([]int, n)
	for i := range addrs {
		addrs[i] = first + i
	}
	return addrs
}

// TestReadBulkCounts: short gaps are read with their neighbours, but never more of them than of wanted blocks.
func TestReadBulkCounts(t *testing.T) {
	var lengths []int
	b, content := filledFile(t, 600, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpReadAt {
			lengths = append(lengths, int(op.Length/layout.BlockSize))
		}
		return vfstest.Fault{}
	})
	for name, x := range map[string]struct{ addrs, lengths []int }{
		"short gap": {slices.Concat(ascending(1, 20), ascending(500, gapMax), ascending(21+gapMax, 20)), []int{40 + gapMax, gapMax}},
		"long gap":  {slices.Concat(ascending(1, 20), ascending(22+gapMax, 20)), []int{20, 20}},
		"sparse":    {[]int{10, 15, 20}, []int{1, 1, 1}},
		"reversed":  {[]int{14, 12, 10}, []int{5}},
		"holes":     {[]int{0, 0}, nil},
	} {
		ents, want := entriesAt(content, x.addrs)
		got := vfs.Aligned(len(want))
		lengths = nil
		_, err := b.ReadBulk(ents, got, func(int, error) error { return syscall.EBADMSG })
		if err != nil || !bytes.Equal(got, want) || !slices.Equal(lengths, x.lengths) {
			t.Errorf("%s: %v after reads of %v blocks, or wrong bytes", name, err, lengths)
		}
	}
}

// TestReadBulkRandom reads runs with displaced, repeated, unallocated and deferred blocks. An unreadable block and a
// damaged one are reported exactly where they are wanted.
func TestReadBulkRandom(t *testing.T) {
	const size = (copiesMax + 1) * ScanMax
	const near, deferred = 150, 70
	unreadable := int64(-1)
	b, content := filledFile(t, size, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpReadAt && op.Offset <= unreadable && unreadable < op.Offset+op.Length {
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	})
	blocksAt(content, deferred, 1)[0]++
	b.Defer(deferred, blocksAt(content, deferred, 1), 1)
	rng := rand.New(rand.NewPCG(1, 2))
	for round := range 500 {
		addrs := ascending(1+rng.IntN(near), 1+rng.IntN(64))
		for range rng.IntN(8) {
			part := addrs[rng.IntN(len(addrs)):]
			n := 1 + rng.IntN(8)
			choices := [][]int{make([]int, n), ascending(1+rng.IntN(near), n), ascending(1+rng.IntN(size-n), n)}
			copy(part, choices[rng.IntN(len(choices))])
		}
		ents, want := entriesAt(content, addrs)
		sector := deferred + 1 + rng.IntN(near)
		unreadable = int64(sector) * layout.BlockSize
		damaged := rng.IntN(len(ents))
		ents[damaged].CRC++
		var wantBad, gotBad []int
		for i, at := range addrs {
			if at == sector || at != 0 && i == damaged {
				wantBad = append(wantBad, i)
			}
		}
		skew := round % 2
		got := vfs.Aligned(len(want) + skew)[skew:]
		copy(got, content[layout.BlockSize:])
		_, err := b.ReadBulk(ents, got, func(i int, err error) error {
			gotBad = append(gotBad, i)
			copy(blocksAt(got, i, 1), blocksAt(want, i, 1))
			if errors.Is(err, syscall.EIO) != (addrs[i] == sector) {
				t.Errorf("round %d, block %d: %v", round, i, err)
			}
			return nil
		})
		if err != nil || !bytes.Equal(got, want) || !slices.Equal(gotBad, wantBad) {
			t.Fatalf("round %d, blocks %v: %v; bad %v, want %v; or wrong bytes", round, addrs, err, gotBad, wantBad)
		}
	}
}
