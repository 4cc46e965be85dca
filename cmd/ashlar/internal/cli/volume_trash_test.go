package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// TestTrash: a deletion says how the volume comes back, and each verb asks for the right thing.
func TestTrash(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	until := time.Date(2026, 12, 23, 10, 11, 0, 0, time.Local)
	deleted := func(id uint64, name string) *metav1.Volume {
		return &metav1.Volume{
			Id: id, Name: name, Size: 1 << 30, Allocated: 4096, State: metav1.VolumeState_VOLUME_STATE_DELETED,
			DeletedUnixMs: time.Now().Add(-90 * time.Minute).UnixMilli(), UntilUnixMs: until.UnixMilli(),
		}
	}
	f.Trash = []*metav1.Volume{deleted(7, "v"), deleted(8, "w"), deleted(9, "w")}
	for _, c := range []struct {
		line, out, note string
		asked           proto.Message
	}{
		{
			"volume delete v", "volume v deleted\n", "ashlar volume undelete 7 can restore it until 2026-12-23 10:11, unless a disk needs the space.\n",
			&metav1.DeleteVolumeRequest{Name: "v"},
		},
		{"volume delete v --now", "volume v deleted\n", "", &metav1.DeleteVolumeRequest{Name: "v", Now: true}},
		{"volume delete v --now -o json", "{\n  \"deleted\": \"v\"\n}\n", "", &metav1.DeleteVolumeRequest{Name: "v", Now: true}},
		{"volume purge 7", "volume 7 deleted\n", "", &metav1.DeleteVolumeRequest{Deleted: "7"}},
		{
			"volume list --deleted", "NAME  ID  SIZE  ALLOCATED  DELETED  UNTIL\nv     7   1GiB  4KiB       1h ago   2026-12-23 10:11\n" +
				"w     8   1GiB  4KiB       1h ago   2026-12-23 10:11\nw     9   1GiB  4KiB       1h ago   2026-12-23 10:11\n", "",
			&metav1.ListVolumesRequest{Deleted: true},
		},
	} {
		out, note, err := run(t, meta, strings.Fields(c.line)...)
		if err != nil || out != c.out || note != c.note {
			t.Errorf("%s: %v\n%s%s", c.line, err, out, note)
		}
		if got := f.Asked()[len(f.Asked())-1]; !proto.Equal(got, c.asked) {
			t.Errorf("%s asked %v", c.line, got)
		}
	}
	out, note, err := run(t, meta, "volume", "undelete", "7", "--as", "x")
	if want := (&metav1.UndeleteVolumeRequest{Volume: "7", NewName: "x"}); err != nil || !proto.Equal(f.Asked()[len(f.Asked())-1], want) ||
		!strings.Contains(out, "Name:           x\n") || !strings.Contains(note, "No host has access yet") {
		t.Errorf("undelete: %v\n%s%s", err, out, note)
	}
	if out, _, err = run(t, meta, "volume", "delete", "v", "-o", "json"); err != nil || !strings.Contains(out, "\"deleted\": \"v\",\n  \"id\": 7,\n  \"until_unix_ms\": ") {
		t.Errorf("in JSON: %v\n%s", err, out)
	}
	out, err = runLine(t, cobra.ShellCompRequestCmd, "volume", "undelete", "--meta", meta, "")
	if err != nil || !strings.HasPrefix(out, "v\t7\n8\tw\n9\tw\n:4") {
		t.Errorf("undelete <TAB>: %v\n%s", err, out)
	}
}

// TestTrashOfEarlierRelease: a metaserver that knows no trash does not pass for one.
func TestTrashOfEarlierRelease(t *testing.T) {
	_, meta := metatest.ServeCluster(t)
	if out, _, err := run(t, meta, "volume", "list", "--deleted"); err == nil || !strings.Contains(err.Error(), "older version") {
		t.Errorf("%v\n%s", err, out)
	}
	if _, note, err := run(t, meta, "volume", "delete", "v"); err != nil || note != "" {
		t.Errorf("%v, %s", err, note)
	}
}
