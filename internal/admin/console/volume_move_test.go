package console

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestMoveShowsItsPlanFirst(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" pool: "hdd" base { name: "golden@v1" }`)
	f.reply("ListPools", `pools { name: "hdd" } pools { name: "ssd" usable_free: 8589934592 }`)
	f.see("/volume?name=db", "", "Pool hdd", "Rename Move", "Flatten")
	f.see("/move?name=db", "", "hdd (current)", "ssd, 8 GiB free", "Move to pool hdd")
	f.called("MoveVolume", `name: "db" pool: "hdd" dry_run: true`)

	f.reply("MoveVolume", `move { pool: "ssd" copysets: 4 snapshots: 1 total: 1073741824 }`)
	f.see("/move?name=db&pool=ssd", "", "about 1 GiB per replica, including 1 snapshot, to 4 copysets in pool ssd", "no longer depend on golden@v1")
	f.called("MoveVolume", `name: "db" pool: "ssd" dry_run: true`)
	f.see("/move?name=db&pool=ssd", "do=move", "Move started")
	f.called("MoveVolume", `name: "db" pool: "ssd" confirmed: false`)

	f.reply("MoveVolume", status.Error(codes.ResourceExhausted, "the copy does not fit"))
	f.see("/move?name=db&pool=ssd", "", "The copy does not fit.", "Choose a pool", "!Move to pool")
	f.reply("MoveVolume", status.Error(codes.Unimplemented, "unknown method"))
	f.see("/move?name=db", "", "older release", "!Move to pool")
}

func TestMoveButton(t *testing.T) {
	actions := []*metav1.Action{{Command: "volume move", Arguments: []string{"db"}}, {Command: "volume move", Arguments: []string{"NAME"}, Incomplete: true}}
	if got := (&visit{}).buttons(actions); len(got) != 1 || got[0].To != "/move?name=db" {
		t.Errorf("the buttons are %v", got)
	}
}

func TestMoveProgressAndCancel(t *testing.T) {
	f := newFake(t)
	const running = `name: "db" pool: "hdd" base { name: "golden@v1" }
		move { id: 7 state: MOVE_STATE_RUNNING pool: "ssd" done: 1073741824 total: 4294967296 slowed: true error: "a backup is reading a snapshot" }`
	f.reply("ShowVolume", running)
	f.reply("ListVolumes", "volumes {"+running+"}")
	f.see("/volumes", "", "moving")
	f.see("/volume?name=db", "", "moving to pool ssd", "25 %", "1 GiB of about 4 GiB", "Hosts are slowed", "a backup is reading a snapshot",
		"Cancel the move", "!Rename Move", "!Flatten")
	f.see("/move?name=db", "", "Cancel the move", "!Choose a pool")
	f.called("MoveVolume", "none")
	f.see("/move?name=db", "do=cancel", "Move canceled")
	f.called("MoveVolume", `name: "db" cancel: true`)

	f.as("viewer")
	f.see("/volume?name=db", "", "25 %", "!Cancel the move")
	f.see("/move?name=db", "", "25 %", "!Cancel the move")
	f.reply("ShowVolume", `name: "db" move { id: 7 state: MOVE_STATE_FAILED pool: "ssd" error: "its copysets were salvaged" }`)
	f.see("/volume?name=db", "", "The move to pool ssd failed", "its copysets were salvaged", "!Rename Move")
	f.see("/move?name=db", "", "Only an operator")
	f.called("MoveVolume", "none")
}
