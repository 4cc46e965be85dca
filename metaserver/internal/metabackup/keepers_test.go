package metabackup

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestKeepers: one chunkserver in each of five zones has copies, and another one when it is gone.
func TestKeepers(t *testing.T) {
	var k Keepers
	now := time.Now()
	round := func(gone layout.ChunkserverID) (out string) {
		now = now.Add(time.Second)
		for id := layout.ChunkserverID(21); id > 0; id-- {
			if id != gone && k.Chosen(id, string('a'+rune(id%7)), now) {
				out += fmt.Sprint(id, " ")
			}
		}
		return out
	}
	round(0)
	if got := round(0); got != "7 4 3 2 1 " {
		t.Errorf("chosen: %s", got)
	}
	for range 31 {
		round(3)
	}
	if got := round(3); got != "10 7 4 2 1 " {
		t.Errorf("without 3: %s", got)
	}
	round(0)
	if round(0) != "7 4 3 2 1 " {
		t.Error("3 is back, and is not chosen")
	}
}
