package action

import (
	"slices"
	"testing"
	"time"
)

func TestParts(t *testing.T) {
	at := time.UnixMilli(1500).In(time.FixedZone("east", 3600))
	values := map[string]any{"chunkserver": DiskID(4), "since": Format("since %s", Time(at, Date)), "name": "{chunkserver}"}
	for name, c := range map[string]struct {
		text Text
		want []Part
	}{
		"words only look like parts": {
			Format("%s, %s", "disk 4", "ashlar cluster tasks"),
			[]Part{{Text: "disk 4, ashlar cluster tasks"}},
		},
		"commands and pages": {
			Format("%s; %s (%s)", Tasks, ServiceLog, Manual("docs/hosts.md")).Fill(values),
			[]Part{
				{Kind: ActionPart, Text: "ashlar cluster tasks"},
				{Text: "; "},
				{Kind: CommandPart, Text: "journalctl -u ashlar"},
				{Text: " ("},
				{Kind: ManualPart, Text: "docs/hosts.md"},
				{Text: ")"},
			},
		},
		"a disk includes its noun": {
			Format("see (disk %d)", DiskID(4)),
			[]Part{{Text: "see ("}, {Kind: DiskPart, Text: "disk 4", Disk: 4}, {Text: ")"}},
		},
		"a disk without a noun": {Format("%d", DiskID(4)), []Part{{Kind: DiskPart, Text: "4", Disk: 4}}},
		"values keep their parts, and are not filled again": {
			Words("disk {chunkserver} of {name}{unknown} {since}").Fill(values).Capital(),
			[]Part{
				{Kind: DiskPart, Text: "Disk 4", Disk: 4},
				{Text: " of {chunkserver}{unknown} since "},
				{Kind: TimePart, Text: "1970-01-01 00:00:01 (UTC)", UnixMs: 1500},
			},
		},
	} {
		if got := c.text.Parts(); !slices.Equal(got, c.want) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", name, got, c.want)
		}
	}
}
