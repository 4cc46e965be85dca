package console

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func filledVolume(state string) string {
	return `name: "db" fill { kind: "lun" source: "iscsi://old:3260/iqn.a/1" done: 1073741824 total: 4294967296 left_ms: 120000 ` + state + ` }`
}

func TestFillProgress(t *testing.T) {
	f := newFake(t)
	running := filledVolume("state: FILL_STATE_RUNNING")
	f.reply("ShowVolume", running)
	f.reply("ListVolumes", "volumes {"+running+"}")
	f.see("/volumes", "", "being filled", "(25 %)", "left")
	f.see("/volume?name=db", "", "being filled from iscsi://old:3260/iqn.a/1", "(25 %)", "left", "Hosts can use it", "no backup yet", "Resize Clone", "!Back up", "!Move")
	f.reply("ShowVolume", filledVolume(`state: FILL_STATE_STALLED error: "the SAN refuses the login"`))
	f.see("/volume?name=db", "", "fill stalled", "The SAN refuses the login", "!Hosts can use it", "!left")
	f.reply("ShowVolume", `name: "db"`)
	f.see("/fill?name=db", "", "not being filled", "!Give up")

	got := (&visit{}).buttons([]*metav1.Action{{Command: "volume fill", Arguments: []string{"db", "--continue"}}})
	if len(got) != 1 || got[0].To != "/fill?name=db" {
		t.Errorf("the buttons are %v", got)
	}
}

func TestKeptIdentity(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" naa: "\x60\x0a" serial: "own123" identity { serial: "   beaf11" designators: "\x01\x03\x00\x08\x30\0\0\0\0\0\0\x01" }`)
	f.see("/volume?name=db", "", "naa.3000000000000001", "33000000000000001", "beaf11", "!600a", "!own123", "!Bind to a host")
}

func TestFillRepairs(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", filledVolume(`state: FILL_STATE_STOPPED unreadable_bytes: 8192 unreadable { offset: 4096 length: 8192 }`))
	f.see("/fill?name=db", "", "Continue with the LUN", "4096 + 8192", "Zero the unreadable blocks", "New address")
	f.see("/fill?name=db", "do=access", "Enter a new address")
	f.see("/fill?name=db", "do=access&user=u", "together with its secret")
	f.see("/confirm?loss=give-up&name=db", "do=confirm&typed=other", "type the volume name", "cannot be undone")
	f.called("ChangeFill", "none")
	for _, c := range [][3]string{
		{"/fill?name=db", "do=access&portal=new", `portal: "new"`},
		{"/fill?name=db", "do=access&user=u&secret=s", `login { user: "u" secret: "s" }`},
		{"/fill?name=db", "do=resume", "resume: true"},
		{"/confirm?loss=zero-lost&name=db", "do=confirm&typed=db", "zero_lost: true"},
		{"/confirm?loss=give-up&name=db", "do=confirm&typed=db", "give_up: true confirmed: true"},
	} {
		f.see(c[0], c[1], "Fill changed")
		f.called("ChangeFill", `name: "db" `+c[2])
	}
	f.as("operator")
	f.see("/fill?name=db", "", "Only an admin", "!Give up")
}

func TestLiveRestoreAndInPlace(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" mapped_to: "iqn.t/0"`)
	f.reply("ShowBackup", `backups { volume: "db" repository: "far" ref { id: "b1" } }`)
	f.reply("RestoreLive", `volumes { name: "db" }`)
	f.see("/backup?id=b1", "do=restore&to=db2&live=on&zero-lost=on", "does not write zeroes", "Restore in place")
	f.see("/backup?id=b1", "do=restore&to=db2&live=on", "Hosts can use the data now")
	f.called("RestoreLive", `restore { backup { id: "b1" } names: "db2" }`)
	f.called("RestoreBackup", "none")

	const into = "/confirm?loss=restore&name=db&id=b1&volume=old&repository=far"
	f.see(into, "do=confirm", "old@b1", "Hosts may stay logged in", "type the volume name")
	f.called("RestoreLive", "none")
	f.reply("RestoreLive", `volumes { name: "db" } warnings: "another cluster could prune the backup"`)
	f.see(into, "do=confirm&typed=db&attached=on", "could prune the backup", "The change is made", "!Type the volume name")
	f.called("RestoreLive", `restore { backup { id: "b1" volume: "old" repository: "far" } names: "db" } in_place: true attached: true`)

	f.see("/volume?name=db&form=refresh", "", "Other volume")
	f.see("/confirm?loss=refresh&name=db&of=prod&snapshot=monday", "", "prod@monday")
	f.see("/confirm?loss=refresh&name=db&of=prod&snapshot=monday", "do=confirm&typed=db", "saved as a new snapshot")
	f.called("RollbackVolumes", `volumes { name: "db" snapshot: "monday" snapshot_volume: "prod" }`)
}

func TestMoveIn(t *testing.T) {
	f := newFake(t)
	const lun, login = "iscsi://old:3260/iqn.2020-01.a:b/1", `login { user: "u" secret: "topsecret" }`
	see := func(form string, texts ...string) {
		t.Helper()
		if page := f.see("/move-in", form, texts...).Body.String(); strings.Contains(page, "topsecret") {
			t.Errorf("%s: the page has the secret", form)
		}
	}
	f.see("/volumes", "", "move in from another SAN")
	see("", "Scan", "!New volume")
	see("do=scan&url=iscsi://u:topsecret@old", "in their own fields")
	f.called("ScanLuns", "none")

	f.reply("ScanLuns", `initiator: "iqn.ours" problems: "one target refuses" luns { url: "`+lun+`" size: 1073741824 } luns { unusable: "it has another key" }`)
	const form = "url=iscsi://old&user=u&secret=topsecret"
	see("do=scan&"+form, "iqn.ours", "One target refuses", lun, "1 GiB", "it has another key", "New volume")
	f.called("ScanLuns", `url: "iscsi://old:3260" `+login)

	f.reply("CreateFromLuns", status.Error(codes.AlreadyExists, "the name is taken"))
	see("do=create&name=db&lun="+lun+"&"+form, "The name is taken", "Only the LUN "+lun, "New volume")
	f.reply("CreateFromLuns", `volumes { name: "db" }`)
	see("do=create&name=db&keep-identity=on&lun="+lun+"&"+form, "The copy has started")
	f.called("CreateFromLuns", `name: "db" url: "`+lun+`" keep_identity: true `+login)
	see("do=release&lun="+lun+"&"+form, "Reservation released")
	f.called("ReleaseLuns", `url: "`+lun+`" `+login)

	f.as("operator")
	see("", "Only an admin", "!Address of the SAN")
}
