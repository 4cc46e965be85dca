package sim

import (
	"os"
	"os/exec"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/planted"
)

const (
	applyDir     = "chunkserver/internal/apply"
	copysetDir   = "chunkserver/internal/copyset"
	raftnodeDir  = "chunkserver/internal/raftnode"
	storeDir     = "storage/blockstore"
	contentDir   = "storage/blockstore/internal/content"
	extentmapDir = "storage/blockstore/internal/extentmap"
)

// patches are the bugs inside the chunkserver's own code. For them, Options.Bug only selects a suitable plan.
var patches = map[Bug][]planted.Edit{
	TicksMadeUp:     {{Dir: raftnodeDir, Old: "\t\tw.lastTick = w.now\n", New: "\t\tw.lastTick += w.all.cfg.Tick\n"}},
	LeaseInTransfer: {{Dir: raftnodeDir, Old: "handsOver := n.transferTicks > 0", New: "handsOver := false"}},
	PromiseForgotten: {{
		Dir: raftnodeDir, Old: "n.state == raft.StateFollower && n.lead != 0 && raft.IsResponseMsg(m.GetType())", New: "false",
	}},
	OldMembersAnswered: {{Dir: raftnodeDir, Old: "return m.GetTerm() < s.salvage.Term", New: "return m.GetTerm() < s.salvage.Term && false"}},
	LateOrderObeyed:    {{Dir: raftnodeDir, Old: "case late:", New: "case late && n.aloneSince != 0:"}},
	CampaignAtOnce: {{
		Dir: raftnodeDir, Old: "if w.now < n.leaseUntil {\n\t\treturn\n\t}\n\tif status :=", New: "if status :=",
	}},

	AheadInherited: {{Dir: applyDir, Old: "version.Volume || d.index > through", New: "version.Volume || d.index > through || true"}},
	ChecksumProves: {
		{Dir: applyDir, Old: "(named || c.spanOf(", New: "(true || named || c.spanOf("},
		{Dir: applyDir, Old: "case q.version != 0:\n\t\treturn sameVersion", New: "case true:\n\t\treturn sameVersion"},
	},

	SupplyOverwrites: {{Dir: storeDir, Old: "case !e.Lost:", New: "case !e.Lost && false:"}},
	SupplyUnnumbered: {{Dir: copysetDir, Old: "case uint64(c.Seq) != now.rebased:", New: "case false:"}},
	LostSupplied:     {{Dir: copysetDir, Old: "case !now.base.Unfilled():", New: "case false:"}},
	SupplyForgetsExchange: {{
		Dir: copysetDir, Old: "return supply(c, &now, d)", New: "if v := s.volumes[id]; v != nil {\nv.changed(c)\n}\nreturn supply(c, &now, d)",
	}},
	UnfilledForgotten: {{Dir: copysetDir, Old: "out = v.missing()", New: "return v.withFill(v.missing()), nil"}},

	MergeNotRepeated: {{Dir: storeDir, Old: "independent := !in.Borrows()", New: "independent := true"}},
	KeptFreed:        {{Dir: storeDir, Old: "if !in.Borrows() {\n\t\tall, err :=", New: "if true {\n\t\tall, err :="}},
	KeptNotDurable: {{
		Dir: storeDir, Old: "added, deferred := old.content.Undurable()", New: "added, deferred := old.content.Undurable()\nadded, deferred = nil, nil",
	}},
	ReadUnpinned: {
		{Dir: storeDir, Old: "\tat.Offset, at.c, at.n =", New: "c.content.Unpin(at.slot)\nat.Offset, at.c, at.n ="},
		{Dir: storeDir, Old: "\tl.c.content.Unpin(l.slot)\n\tl.c = nil\n\tall :=", New: "l.c = nil\nall :="},
	},
	WriteUnrecorded:   {{Dir: extentmapDir, Old: "written := e.Addr != 0", New: "written := false"}},
	EqualChecksumKept: {{Dir: extentmapDir, Old: "written := e.Addr != 0", New: "written := e.Addr != 0 && (l.Addr[b] == 0 || l.CRC[b] != e.CRC)"}},
	VersionsNotRelocated: {{
		Dir: extentmapDir, Old: "if !has(k.Leaf, x) {", New: "if !has(k.Leaf, x) || k.ID.Version != 0 {",
	}},
	OverwrittenExchanged: {{
		Dir: extentmapDir, Old: "if !has(k.Leaf, x) {", New: "if !has(k.Leaf, x) && (k.ID.Version != 0 || k.Leaf.Addr[x.Block%extent.LeafBlocks] == 0) {",
	}},
	FreedBeforeDurable: {
		{Dir: extentmapDir, Old: "m.Active.Overwritten = extent.AppendRun(m.Active.Overwritten, x.From.Addr, 1)", New: ""},
		{
			Dir: contentDir, Old: "used[m.To] = true",
			New: `used[m.To] = true
			c.Freed.add(Freed{owner: c, seq: c.mu.Seq, epoch: c.epoch, Replaced: true, Overwritten: []extent.Run{{Start: m.From.Addr, N: 1}}})`,
		},
	},
}

// patchedEnv is set for a test binary that has a patch.
const patchedEnv = "SIM_PATCHED"

func TestPlantedBugsApply(t *testing.T) {
	for _, edits := range patches {
		planted.Apply(t, edits)
	}
}

// runPatched repeats the current test in a binary that has the patch of a bug.
func runPatched(t *testing.T, bug Bug) {
	child := exec.CommandContext(t.Context(), planted.Build(t, patches[bug]), "-test.v", "-test.run=^TestSimBugs$/^"+bug.String()+"$")
	child.Env = append(os.Environ(), patchedEnv+"=1")
	output, err := child.CombinedOutput()
	t.Logf("%s", output)
	if err != nil {
		t.Error(err)
	}
}
