package copyset

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestChanged: a replica names the chunks that differ between the versions 5 and 8 only if it has seen all changes.
func TestChanged(t *testing.T) {
	for steps, want := range map[string]string{
		"pause 1 5, keep 1 5, pause 1 8": "[] true",
		"write 1, pause 1 5, write 2, keep 1 5, write 7, write 3, pause 1 8, keep 1 8, write 4": "[3 7] true",
		"pause 1 5, abandon 1 5, write 3, hold 1 6, keep 1 6, write 4, drop 1 6, pause 1 8":     "[3 4] true",
		"pause 1 5, keep 1 5, write 3, pause 1 8, keep 1 8, rebase 1 9":                         "[3] true",
		"pause 1 5, keep 1 5, write 3, pause 1 6, keep 1 6, pause 1 8":                          "[] false",
		"hold 1 5, keep 1 5, write 3, pause 1 8":                                                "[] false",
		"pause 1 5, keep 1 5, write 3, restart, write 4, pause 1 8":                             "[] false",
		"pause 1 5, keep 1 5, rebase 1 6 1 5, write 3, pause 1 8":                               "[] false",
		"hold 2 1, rebase 1 2 2 1, pause 1 5, keep 1 5, fill 1, pause 1 8":                      "[] false",
		"hold 2 1, rebase 1 2 2 1, pause 1 5, keep 1 5, detach 1 2, pause 1 8":                  "[] false",
		"pause 1 5, keep 1 5, lose 1 6, pause 1 8":                                              "[] false",
		"pause 1 5, drop 1 5, write 3, pause 1 8":                                               "[] false",
	} {
		x := &machine{New(founding(), 1, 1), newMem()}
		for i, step := range strings.Split(steps, ", ") {
			var err error
			c := baseCommand(step)
			switch {
			case step == "restart":
				x.s, err = Unmarshal(x.s.Marshal())
			case strings.HasPrefix(step, "write"): // to the chunk with that index
				_, err = x.apply(&Command{
					Op: OpWrite, Chunk: layout.ChunkID{Volume: 1, Index: uint32(c.Chunk.Volume)}, Length: SectorSize, Initiator: 1,
					Fence: layout.Fence{Epoch: 1}, Seq: layout.Seq(1 + i), Payload: sector("x"),
				})
			default:
				_, err = x.apply(c)
			}
			if err != nil {
				t.Fatalf("%s: %s: %v", steps, step, err)
			}
			x.s.View()
		}
		if got := fmt.Sprint(x.s.View().Changed(1, 5, 8)); got != want {
			t.Errorf("%s: %s, want %s", steps, got, want)
		}
	}
}

// TestMovesBesideEarlierReleases: those can read the state again when the last temporary version is gone.
func TestMovesBesideEarlierReleases(t *testing.T) {
	x := &machine{New(founding(), 1, 1), newMem()}
	x.line(t, "pause seq=5")
	during := x.s.Marshal()[0]
	x.line(t, "drop seq=5 only")
	if after := x.s.Marshal()[0]; during != blobMoves || after != blobCuts {
		t.Errorf("versions %d and %d", during, after)
	}
}
