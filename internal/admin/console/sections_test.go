package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestEveryPageIsInASection: the menu shows where the visitor is.
func TestEveryPageIsInASection(t *testing.T) {
	outside := []string{"account", "sign-in", "link", "charts", "remove"}
	for path, p := range allPages {
		v := &visit{Page: p.name}
		if !slices.Contains(outside, p.name) && countIf(sections, v.In) != 1 {
			t.Errorf("%s is not in exactly one section", path)
		}
	}
}

func TestEveryTabOpens(t *testing.T) {
	f := newFake(t)
	for _, s := range sections {
		for _, tab := range s.Tabs {
			w := f.see(tab.URL, "")
			if w.Code != http.StatusOK || len(s.Tabs) > 1 && !strings.Contains(w.Body.String(), `aria-current="page">`+tab.Name) {
				t.Errorf("%s: status %d\n%s", tab.URL, w.Code, w.Body)
			}
		}
	}
}

// TestReleasedRoutes has the addresses of release 0.3.0, with the actions of the page that has been split since.
func TestReleasedRoutes(t *testing.T) {
	const released = `{$} volumes volume bind export targets target remove machines machine upgrade notifications backups scan backup jobs
		cancel-job add-repository repository standby test-standby promote shutdown report events alarms connect confirm trash hosts cluster
		pools space salvage charts work users audit account link sign-in`
	for name := range strings.FieldsSeq(released) {
		if _, ok := allPages["/"+name]; !ok {
			t.Errorf("/%s is gone", name)
		}
	}
	f := newFake(t)
	f.see("/cluster", "do=drain&id=3", "Drain started")
	f.called("DrainChunkserver", "id: 3 if_possible: true")
}

func TestMenuFollowsRights(t *testing.T) {
	const common = "Overview Volumes Space Trash Hosts Host groups Gateways Machines Disks Diagram Backups Default schedules Jobs Standbys Incidents Events Tasks "
	for user, want := range map[*metav1.User]string{
		{Role: "admin"}:                    common + "Audit log Notifications Pools Users Upgrade Report",
		{Role: "operator"}:                 common + "Notifications Pools Upgrade Report",
		{Role: "operator", Prefix: "k8s-"}: "Volumes Trash",
	} {
		var got []string
		for _, s := range (&visit{User: user}).Menu() {
			for _, tab := range s.Tabs {
				got = append(got, tab.Name)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%v: %v", user, got)
		}
	}
}
