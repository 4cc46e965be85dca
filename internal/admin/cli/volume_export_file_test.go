package cli

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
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
				must(p.put(int64(at), want[at:end]))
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
