package scenario

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestConsoleSelection: the actions for several volumes have the rights of their user, spare a volume that a host has got
// since the review, and delete nothing that the trash cannot keep.
//
//nolint:bodyclose // ask has closed it
func TestConsoleSelection(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		for _, name := range []string{"t-a", "t-b", "t-c", "payroll"} {
			r.CreateVolume(name, mib)
		}
		_, err := r.Admin.BeginImport(t.Context(), &metav1.CreateVolumeRequest{Name: "t-import", Size: mib})
		must(t, err)
		d := r.startConsole(consoleAddress)
		as := func(user string) []string {
			token := strings.TrimSpace(r.run("user create %s", user))
			return []string{"Cookie", d.signIn("do=token&token=" + url.QueryEscape(token))}
		}
		pick := func(names ...string) (fields string) {
			for _, name := range names {
				fields += fmt.Sprint("&volume=", r.shown(name).GetId())
			}
			return fields
		}
		viewer, tenant := as("viewer --role viewer"), as("tenant --role operator --prefix t- --existing")

		d.ask("/delete-volumes", "do=delete&typed=delete+2+volumes"+pick("t-a", "t-b"), 403, "Deleted 0 of 2 volumes", viewer...)
		d.ask("/snapshot-volumes", "do=snapshot&snapshot=s"+pick("t-a"), 403, "has the role viewer", viewer...)
		d.ask("/delete-volumes", "do=delete&typed=delete+1+volume"+pick("payroll"), 400, "some of the selected volumes are gone", tenant...)
		d.ask("/snapshot-volumes", "do=snapshot&snapshot=s"+pick("t-a", "payroll"), 400, "some of the selected volumes are gone", tenant...)
		d.ask("/snapshot-volumes", "do=snapshot&snapshot=s", 400, "", tenant...)

		d.ask("/confirm?loss=delete&name=t-import", "", 200, "the trash does not keep an unfinished import", tenant...)
		d.ask("/confirm?loss=delete&name=t-a", "", 200, "It can be restored from the trash", tenant...)

		all := pick("t-a", "t-b", "t-c", "t-import")
		d.ask("/snapshot-volumes?"+all, "", 200, "Take a snapshot of 3 volumes", tenant...)
		d.ask("/snapshot-volumes", "do=snapshot&snapshot=s"+pick("t-a", "t-b", "t-c"), 303, "", tenant...)
		d.ask("/delete-volumes?"+all, "", 200, "“delete 3 volumes”", tenant...)
		host := r.Attach("t-b")
		d.ask("/delete-volumes", "do=delete&typed=delete+3+volumes"+pick("t-a", "t-b", "t-c"), 400, "Deleted 2 of 3 volumes: t-a, t-c", tenant...)
		_, err = host.WriteAt(make([]byte, 4096), 0)
		must(t, err)
		listed := r.run("volume list")
		says(t, listed, "payroll", "t-b", "t-import")
		saysNot(t, listed, "t-a", "t-c")
		r.run("volume undelete t-a")
		r.run("volume snapshot show t-a@s")
	})
}
