//go:build linux

package vfs

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"
)

// scattered returns ranges that overwrite n pages of content in random order, and changes content accordingly.
func scattered(content []byte, n int) []Range {
	ranges := make([]Range, n)
	for i, page := range rand.New(rand.NewPCG(1, uint64(n))).Perm(len(content) / DirectAlign)[:n] {
		old := content[page*DirectAlign:][:DirectAlign]
		for k := range old {
			old[k]++
		}
		ranges[i] = Range{Data: Aligned(DirectAlign), Offset: int64(page) * DirectAlign}
		copy(ranges[i].Data, old)
	}
	return ranges
}

func checkBatch(t *testing.T, f File, content []byte, n int) {
	t.Helper()
	must(t, WriteBatch(f, scattered(content, n)))
	got := Aligned(len(content))
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, content) {
		t.Errorf("wrong bytes after a batch of %d: %v", n, err)
	}
}

// TestWriteBatch: all ranges are written, and the error of any one is the batch's.
func TestWriteBatch(t *testing.T) {
	each(t, func(t *testing.T, fs FS, dir string) {
		f, content := randomFile(t, fs, dir, 3*aioDepth, ReadWrite|Direct)
		for _, n := range []int{0, 1, 2, aioDepth, 2*aioDepth + 1} {
			checkBatch(t, f, content, n)
		}
		for _, bad := range []int{0, 3, aioDepth + 3} {
			ranges := scattered(bytes.Clone(content), 2*aioDepth)
			ranges[bad].Offset = -DirectAlign
			if err := WriteBatch(f, ranges); !errors.Is(err, syscall.EINVAL) {
				t.Errorf("range %d has a negative offset: %v", bad, err)
			}
			checkBatch(t, f, content, 3*aioDepth)
		}
	})
}

// TestWriteBatchWithoutAIO: without a context, the ranges are written one at a time.
func TestWriteBatchWithoutAIO(t *testing.T) {
	f, content := randomFile(t, OS(), t.TempDir(), 8, ReadWrite|Direct)
	for c := aioContexts.get(); c != nil; c = aioContexts.get() {
		defer aioContexts.put(c)
	}
	checkBatch(t, f, content, 5)
}
