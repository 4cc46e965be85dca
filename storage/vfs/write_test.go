//go:build linux

package vfs_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// scattered returns ranges that overwrite n pages of content in random order, and changes content accordingly.
func scattered(content []byte, n int) []vfs.Range {
	ranges := make([]vfs.Range, n)
	for i, page := range rand.New(rand.NewPCG(1, uint64(n))).Perm(len(content) / vfs.DirectAlign)[:n] {
		old := content[page*vfs.DirectAlign:][:vfs.DirectAlign]
		for k := range old {
			old[k]++
		}
		ranges[i] = vfs.Range{Data: vfs.Aligned(vfs.DirectAlign), Offset: int64(page) * vfs.DirectAlign}
		copy(ranges[i].Data, old)
	}
	return ranges
}

func checkBatch(t *testing.T, f vfs.File, content []byte, n int) {
	t.Helper()
	must(t, vfs.WriteBatch(f, scattered(content, n)))
	got := vfs.Aligned(len(content))
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, content) {
		t.Errorf("wrong bytes after a batch of %d: %v", n, err)
	}
}

// TestWriteBatch: all ranges are written, and the error of any one is the batch's.
func TestWriteBatch(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		f, content := randomFile(t, fs, dir, 3*vfs.AIODepth, vfs.ReadWrite|vfs.Direct)
		for _, n := range []int{0, 1, 2, vfs.AIODepth, 2*vfs.AIODepth + 1} {
			checkBatch(t, f, content, n)
		}
		for _, bad := range []int{0, 3, vfs.AIODepth + 3} {
			ranges := scattered(bytes.Clone(content), 2*vfs.AIODepth)
			ranges[bad].Offset = -vfs.DirectAlign
			if err := vfs.WriteBatch(f, ranges); !errors.Is(err, syscall.EINVAL) {
				t.Errorf("range %d has a negative offset: %v", bad, err)
			}
			checkBatch(t, f, content, 3*vfs.AIODepth)
		}
	})
}

// TestWriteBatchWithoutAIO: without a context, the ranges are written one at a time.
func TestWriteBatchWithoutAIO(t *testing.T) {
	f, content := randomFile(t, vfs.OS(), t.TempDir(), 8, vfs.ReadWrite|vfs.Direct)
	defer vfs.TakeAIOContexts()()
	checkBatch(t, f, content, 5)
}
