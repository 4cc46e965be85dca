package console

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const selectable = `trash_keep_ms: 3600000 volumes {id: 1 name: "a" snapshots: 2} volumes {id: 2 name: "b"} volumes {id: 3 name: "c"}
	volumes {id: 4 name: "bound" mapped_to: "iqn.x/0"} volumes {id: 5 name: "copy" work {kind: "standby"}}`

func TestSnapshotSelection(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	f.see("/volumes", "", "Snapshot selected", "Delete selected")
	f.see("/snapshot-volumes", "", "No volumes are selected", "!Snapshot name")
	f.see("/snapshot-volumes?volume=1&volume=4&volume=5", "", "Take a snapshot of 2 volumes", "copy : It is a standby volume")
	f.called("CreateSnapshot", "none")
	f.see("/snapshot-volumes", "do=snapshot&volume=4&volume=1&snapshot=s", "Snapshots created")
	f.called("CreateSnapshot", `volumes: ["a", "bound"] name: "s"`)

	f.reply("CreateSnapshot", status.Error(codes.AlreadyExists, "volume a has a snapshot s"))
	f.see("/snapshot-volumes", "do=snapshot&volume=4&volume=1&snapshot=s", "Volume a has a snapshot s.", "of 2 volumes", "!Snapshots created")

	f.as("viewer")
	f.see("/volumes", "", "bound", "!selected")
	f.see("/snapshot-volumes?volume=1", "", "Only an operator or an admin", "!Snapshot name")
}

func TestDeleteSelectionNeedsConfirmation(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	w := f.see("/delete-volumes?volume=1&volume=1&volume=2&volume=4&volume=9", "",
		"Type “delete 2 volumes”", "bound : It is bound or mapped", "1 of the selected volumes is gone", "from the trash for up to 60 min")
	if n := strings.Count(w.Body.String(), `name="volume"`); n != 2 {
		t.Errorf("the form would delete %d volumes", n)
	}
	f.see("/delete-volumes?volume=4", "", "No other volumes", "!to confirm")
	f.see("/delete-volumes", "do=delete&volume=1&volume=2&volume=3&typed=delete 2 volumes", "Nothing was changed", "“delete 3 volumes”")
	f.see("/delete-volumes", "do=delete&typed=delete 0 volumes", "Select at least one")
	f.see("/delete-volumes", "do=delete&volume=1&volume=9&typed=delete 2 volumes", "some of the selected volumes are gone")
	tooMany := "do=delete&typed=delete 501 volumes"
	for i := range selectionMax + 1 {
		tooMany += "&volume=" + text(i)
	}
	f.see("/delete-volumes", tooMany, "Select at most 500")
	f.called("DeleteVolume", "none")

	f.see("/delete-volumes", "do=delete&volume=1&volume=2&typed=delete 2 volumes", "Volumes deleted permanently")
	f.reply("DeleteVolume", "until_unix_ms: 5")
	f.see("/delete-volumes", "do=delete&volume=1&volume=2&typed=delete 2 volumes", "Volumes moved to the trash")
	f.called("DeleteVolume", `name: "b" with_snapshots: true`)
}

// onDeleteB makes the deletion of the volume b return the result of fail.
func (f *fake) onDeleteB(fail func() error) {
	f.reply("DeleteVolume", func(request proto.Message) error {
		if m := request.ProtoReflect(); m.Get(m.Descriptor().Fields().ByName("name")).String() == "b" {
			return fail()
		}
		return nil
	})
}

func TestDeleteSelectionFailsInPart(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	f.onDeleteB(func() error { return status.Error(codes.FailedPrecondition, "it is being exported") })
	w := f.see("/delete-volumes", "do=delete&volume=1&volume=2&volume=3&typed=delete 3 volumes",
		"Deleted 2 of 3 volumes: a, c.", "b It is being exported.", "Type “delete 1 volume”")
	if w.Code == http.StatusOK {
		t.Error("a partial failure has the status OK")
	}
}

func TestDeleteSelectionRunsOutOfTime(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.onDeleteB(func() error {
		cancel()
		return status.Error(codes.Unavailable, "no response")
	})
	form := url.Values{"volume": {"1", "2", "3"}, "typed": {"delete 3 volumes"}}
	v := &visit{admin: f.c.open.Admin(), r: &http.Request{Form: form, PostForm: form}}
	_, err := deleteSelection(ctx, v)
	if sentence(err) != "Deleted 1 of 3 volumes: a." || v.leftOver[2] == "" || !strings.HasPrefix(v.leftOver[3], "Not attempted") {
		t.Errorf("%v, and left over are %v", err, v.leftOver)
	}
	f.called("DeleteVolume", `name: "b" with_snapshots: true`)
}
