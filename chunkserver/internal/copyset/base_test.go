package copyset

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var oneBlock = &layout.Map{Size: layout.BlockSize, ChunkSize: layout.BlockSize, StripeUnit: layout.BlockSize, StripeCount: 1}

// baseCommand parses "OP VOLUME [NUMBER [BASE-VOLUME BASE-VERSION]]".
func baseCommand(line string) *Command {
	var op string
	var id layout.VolumeID
	var n layout.Seq
	var base layout.Base
	_, _ = fmt.Sscan(line, &op, &id, &n, &base.Volume, &base.Version) // the rest stays 0
	c := &Command{Chunk: layout.ChunkID{Volume: id}, Seq: n}
	switch op {
	case "pause":
		c.Op = OpPause
	case "seal":
		c.Op = OpSeal
		c.Payload = cut.Successor(9)
	case "abandon":
		c.Op = OpAbandon
		c.Chunk.Volume = 0
	case "hold", "keep", "drop":
		c.Op = opNames[op]
		c.Chunk.Volume = 0
		c.Payload = cut.Volumes([]layout.VolumeID{id})
	case "rebase":
		c.Op = OpRebase
		c.Payload = cut.Base(base)
	case "lose":
		c.Op = OpLose
		c.Payload = cut.Base(layout.LostBase(oneBlock))
	case "begin":
		c.Op = OpLose
		c.Payload = cut.Base(layout.UnfilledBase(oneBlock))
	case "supply":
		c.Op = OpSupply
		c.Length = layout.BlockSize
	case "miss":
		c.Op = OpLose
		c.Payload = cut.Base(layout.LostVersionBase(oneBlock))
	case "detach":
		c.Op = OpDetach
	case "fill":
		c.Op = OpFill
		c.Length = layout.BlockSize
	case "delete":
		c.Op = OpDeleteVolume
		c.Access = layout.DeletedAccess
	}
	return c
}

// TestBases: each step is a command, its outcome, the calls to the data, and the versions that the data has then. Each command meets a
// failing disk first, and the state goes through its encoding after it.
func TestBases(t *testing.T) {
	for name, steps := range map[string][]string{
		"a base stays until its last clone is gone": {
			"hold 1 5: OK; ; 1@5", "rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "rebase 3 7 1 5: OK; rebase 3 as 7 to 1@5; 1@5",
			"drop 1 5: OK; ; 1@5", "delete 2: OK; ; 1@5", "fill 3: OK; fill 3; 1@5", "detach 3 7: OK; detach 3; ", "fill 3: OK; ; ",
		},
		"a snapshot of a clone keeps the base": {
			"hold 1 5: OK; ; 1@5", "rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "hold 2 7: OK; ; 1@5 2@7", "drop 1 5: OK; ; 1@5 2@7",
			"detach 2 6: OK; detach 2; 1@5 2@7", "drop 2 7: OK; ; ",
		},
		"deleted volumes keep only bases": {
			"hold 1 5: OK; ; 1@5", "drop 1 4: OK; ; 1@5", "rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "hold 2 7: OK; ; 1@5 2@7",
			"rebase 3 8 2 7: OK; rebase 3 as 8 to 2@7; 1@5 2@7", "delete 1: OK; rebase 1 as 6 to 0@0; 1@5 2@7",
			"delete 2: OK; rebase 2 as 8 to 0@0; 1@5 2@7", "rebase 2 9 1 5: STALE_ACCESS; ; 1@5 2@7", "delete 3: OK; ; ",
		},
		"a rollback is no reason to keep a deleted volume": {
			"hold 1 5: OK; ; 1@5", "rebase 1 6 1 5: OK; rebase 1 as 6 to 1@5; 1@5", "delete 1: OK; ; ",
		},
		"late commands undo nothing": {
			"hold 1 5: OK; ; 1@5", "rebase 1 6 1 5: OK; rebase 1 as 6 to 1@5; 1@5", "rebase 1 6 1 5: OK; ; 1@5",
			"rebase 1 8 1 5: OK; rebase 1 as 8 to 1@5; 1@5", "rebase 1 6 1 5: OK; ; 1@5", "detach 1 6: STALE_CUT; ; 1@5",
		},
		"the old content gets a free number": {
			"hold 1 9: OK; ; 1@9", "rebase 1 7: OK; rebase 1 as 10 to 0@0; 1@9", "detach 1 7: OK; ; 1@9",
		},
		"a loss is not repeated, and outlasts a flatten": {
			"lose 1 1: OK; rebase 1 as 1 to lost; ", "lose 1 1: OK; ; ", "fill 1: OK; ; ", "detach 1 7: OK; ; ", "hold 1 5: OK; ; 1@5",
			"rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "drop 1 5: OK; ; 1@5", "detach 2 6: OK; detach 2; ", "detach 2 6: OK; ; ",
			"lose 2 6: OK; ; ", "delete 2: OK; ; ", "lose 2 9: STALE_ACCESS; ; ", "lose 1: INVALID; ; ",
		},
		"a supply needs its own fill": {
			"supply 1 4: STALE_CUT; ; ", "begin 1 4: OK; rebase 1 as 4 to lost; ", "begin 1 4: OK; ; ", "supply 1 4: OK; supply 1; ",
			"fill 1: OK; ; ", "supply 1 3: STALE_CUT; ; ", "begin 1 6: OK; rebase 1 as 6 to lost; ", "supply 1 4: STALE_CUT; ; ",
			"detach 1 4: STALE_CUT; ; ", "detach 1 6: OK; detach 1; ", "detach 1 6: OK; ; ", "begin 1 6: OK; ; ", "supply 1 6: OK; ; ",
			"supply 1: INVALID; ; ", "delete 1: OK; ; ", "supply 1 6: STALE_ACCESS; ; ",
		},
		"what a salvage has lost is never supplied": {
			"lose 1 4: OK; rebase 1 as 4 to lost; ", "begin 1 4: OK; ; ", "supply 1 4: OK; ; ", "detach 1 4: OK; ; ",
		},
		"a version of a fill has lost blocks": {
			"begin 1 4: OK; rebase 1 as 4 to lost; ", "hold 1 5: OK; ; 1@5", "rebase 1 6 1 5: OK; rebase 1 as 6 to 1@5; 1@5",
			"supply 1 6: OK; ; 1@5", "detach 1 6: OK; detach 1; 1@5", "supply 1 6: OK; ; 1@5", "detach 1 6: OK; ; 1@5",
		},
		"a fill respects a seal": {"pause 1 7: OK; ; 1@7", "seal 1 7: OK; ; 1@7", "begin 1 8: HELD; ; 1@7"},
		"a lost version is a version": {
			"hold 1 3: OK; ; 1@3", "miss 1 5: OK; ; 1@5", "miss 1 5: OK; ; 1@5", "miss 1 4: STALE_CUT; ; 1@5",
			"rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "drop 1 5: OK; ; 1@5", "delete 2: OK; ; ", "miss 1 5: STALE_CUT; ; ",
		},
		"the sealed copy of a moved volume keeps only bases": {
			"hold 1 5: OK; ; 1@5", "keep 1 5: OK; ; 1@5", "rebase 2 6 1 5: OK; rebase 2 as 6 to 1@5; 1@5", "pause 1 7: OK; ; 1@5 1@7",
			"seal 1 7: OK; ; 1@5 1@7", "delete 1: OK; rebase 1 as 8 to 0@0; 1@5", "delete 2: OK; ; ",
		},
		"refusals of a move": {"pause 1: INVALID; ; ", "pause 0 5: INVALID; ; ", "seal 9 5: INVALID; ; ", "seal 1 5: STALE_CUT; ; "},
		"refusals":           {"rebase 2 6 1 5: STALE_CUT; ; ", "rebase 2 5 1 5: INVALID; ; ", "rebase 2: INVALID; ; ", "rebase 0 6: INVALID; ; "},
	} {
		x := &machine{New(founding(), 1, 1), newMem()}
		for _, want := range steps {
			line, _, _ := strings.Cut(want, ":")
			before := x.s.Marshal()
			x.m.fail = true
			x.m.calls = nil
			out, err := x.apply(baseCommand(line))
			x.m.fail = false
			if err != nil {
				if !bytes.Equal(before, x.s.Marshal()) {
					t.Fatalf("%s: %s has failed, and changed the state", name, line)
				}
				out, err = x.apply(baseCommand(line))
			}
			var versions []string
			for _, id := range slices.Sorted(maps.Keys(x.m.versions)) {
				for _, n := range x.m.versions[id] {
					versions = append(versions, fmt.Sprintf("%d@%d", id, n))
				}
			}
			if got := fmt.Sprintf("%s: %v; %s; %s", line, out.Code, strings.Join(x.m.calls, ", "), strings.Join(versions, " ")); err != nil || got != want {
				t.Fatalf("%s: %q, want %q: %v", name, got, want, err)
			}
			s, err := Unmarshal(x.s.Marshal())
			if err != nil || s.Size() != x.s.Size() || !maps.Equal(s.users, x.s.users) || !bytes.Equal(s.Marshal(), x.s.Marshal()) {
				t.Fatalf("%s: after %s the state changes on its way: %v", name, line, err)
			}
			x.s = s
		}
	}
}
