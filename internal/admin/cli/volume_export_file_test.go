package cli

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestPartFileMixesDirectWrites: large and small writes, and memory that direct I/O refuses, give the same file, and a
// checkpoint from which the export resumes.
func TestPartFileMixesDirectWrites(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, misalignment := range []int{0, 1} {
		want := make([]byte, misalignment+4<<20+512)[misalignment:]
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)
		clear(want[1<<20+4096:][:8192])
		name := filepath.Join(t.TempDir(), "disk.raw")
		snapshot := &metav1.Snapshot{Size: uint64(len(want))}
		at := 0
		for _, ends := range [][]int{{4096, 3 << 20}, {len(want)}} {
			p, err := openPartFile(t.Context(), name, snapshot, false)
			must(err)
			if p.mark.Done != int64(at) {
				t.Fatalf("resumed at %d, want %d", p.mark.Done, at)
			}
			for _, end := range ends {
				must(p.put(int64(at), want[at:end], nil))
				at = end
			}
			must(p.save())
			p.close()
		}
		got, err := os.ReadFile(name + ".part")
		must(err)
		if !bytes.Equal(got, want) {
			t.Errorf("the file differs with memory that is misaligned by %d", misalignment)
		}
	}
}

// TestCheckpointSum: the sum is that of FILE.part.json, whether the checksums are given or not. Given ones are not computed
// again, and no block costs an allocation.
func TestCheckpointSum(t *testing.T) {
	const offset, blocks = 1 << 33, 100
	data := make([]byte, blocks*layout.BlockSize+512)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	clear(data[layout.BlockSize:][:2*layout.BlockSize])
	var entries []byte
	for at := 0; at < len(data); at += layout.BlockSize {
		if at != layout.BlockSize && at != 2*layout.BlockSize {
			entries = binary.LittleEndian.AppendUint64(entries, offset+uint64(at))
			entries = binary.LittleEndian.AppendUint32(entries, layout.CRC(data[at:min(at+layout.BlockSize, len(data))]))
		}
	}
	sum := func(crcs []uint32) uint32 {
		var m checkpoint
		m.add(offset, data, crcs)
		return m.Sum
	}
	crcs := layout.AppendCRCs(nil, data, 0)
	if want := layout.CRC(entries); sum(nil) != want || sum(crcs) != want {
		t.Errorf("the sum is %x without checksums and %x with them, want %x", sum(nil), sum(crcs), want)
	}
	if n := testing.AllocsPerRun(10, func() { sum(crcs) }); n > 3 {
		t.Errorf("%d blocks took %v allocations, want at most 3", blocks, n)
	}
	crcs[0]++
	if sum(crcs) == sum(nil) {
		t.Error("a given checksum was computed again")
	}
}
