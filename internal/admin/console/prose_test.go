package console

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestProse(t *testing.T) {
	v := &visit{health: &metav1.ClusterStatusReply{Chunkservers: []*metav1.Chunkserver{
		{Id: 4, Location: &metav1.DiskLocation{Machine: "m2", Dir: "/srv/d1", Device: "/dev/sdb"}},
	}}}
	const disk = `parts { kind: "disk" text: "disk 4" chunkserver: 4 }`
	for _, c := range []struct{ step, want string }{
		{`text: "Run ashlar cluster status for disk 4 (docs/hosts.md)."`, "Run ashlar cluster status for disk 4 (docs/hosts.md)."},
		{`parts { text: "Run " } parts { kind: "action" text: "ashlar later --flag" }`, "Run [command ashlar later --flag]"},
		{`parts { kind: "command" text: "systemctl start ashlar" }`, "[command systemctl start ashlar]"},
		{`parts { kind: "manual" text: "docs/hosts.md" }`, "[file /usr/share/doc/ashlar/docs/hosts.md]"},
		{`parts { kind: "later" text: "words" }`, "words"},
		{disk + `parts { text: ", " }` + disk, "[link disk 4 (m2 /dev/sdb)], disk 4"},
		{`parts { kind: "disk" text: "disk 41" chunkserver: 41 }`, "disk 41"},
		{`text: "disk 4 on m2"` + disk + `parts { text: " on m2" }`, "[link disk 4] on m2"},
		{`text: "disk 4 (m2:/srv/d1)"` + disk + `parts { text: " (m2:/srv/d1)" }`, "[link disk 4] (m2:/srv/d1)"},
	} {
		step := &metav1.RemedyStep{}
		if err := prototext.Unmarshal([]byte(c.step), step); err != nil {
			t.Fatal(err)
		}
		if step.Text == "" {
			for _, p := range step.GetParts() {
				step.Text += p.GetText()
			}
		}
		got := ""
		for _, p := range v.StepProse(step) {
			if p.Kind == "" {
				got += p.Text
			} else {
				got += "[" + p.Kind + " " + p.Text + "]"
			}
		}
		if got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

func TestPagesShowParts(t *testing.T) {
	f := newFake(t)
	f.reply("ClusterStatus", `
		notes: "See docs/security.md"
		notes_with_actions { text: "See docs/security.md" parts { text: "See " } parts { kind: "manual" text: "docs/security.md" } }
		alarms { id: "a" text: "first" text_parts { kind: "time" text: "first" unix_ms: 1000 } }
		alarms { id: "b" text: "Only words: 2026-12-28T13:53:11Z" }
		incidents {
			id: "a" severity: "warning" title: "Down" alarms: [0, 1]
			text: "second" text_parts { kind: "time" text: "second" unix_ms: 2000 }
			impact: "third" impact_parts { kind: "time" text: "third" unix_ms: 3000 }
			remedy: "<b>" steps { text: "<b>" parts { kind: "command" text: "<b>" } }
		}`)
	page := f.see("/", "", "00:00:01 UTC", "00:00:02 UTC", "00:00:03 UTC", "Only words: 2026-12-28T13:53:11Z", "/usr/share/doc/ashlar/docs/security.md")
	if body := page.Body.String(); !strings.Contains(body, `<code class="command"><span>&lt;b&gt;`) {
		t.Errorf("the command is missing, or not escaped:\n%s", body)
	}
}

func TestGapText(t *testing.T) {
	gap := &metav1.BackupGap{Detail: "it has no schedule: add one (ashlar …)"}
	if got := gapText(gap); got != "It has no schedule: add one (ashlar …)." {
		t.Errorf("from release 0.5.0: %q", got)
	}
	gap.Cause = "it has no schedule"
	if got := gapText(gap); got != "It has no schedule." {
		t.Errorf("with a cause: %q", got)
	}
}
