package scenario

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const groupTarget = targetPrefix + "group"

// newGroup returns a rack with a group of five volumes, with the hosts .kept and .denied.
func newGroup(t *testing.T) *rack {
	r := newRack(t, "small open workers=0")
	r.run("target create %s", groupTarget)
	for i := range 5 {
		r.run("volume create v%d --size 4MiB", i)
		r.run("target map %s v%d", groupTarget, i)
	}
	r.run("target allow %s --no-chap --host kept=%s.kept --host denied=%[2]s.denied", groupTarget, hostName)
	return r
}

// denyAndRestore loses a deny and an allow with the metadata.
func (r *rack) denyAndRestore() {
	r.run("metadata backup $DIR/before")
	r.run("target deny --yes %s --host denied", groupTarget)
	r.run("target allow %s --no-chap --host added=%s.added", groupTarget, hostName)
	time.Sleep(time.Second)
	r.loseMetadata("before")
	for i := range 5 {
		r.awaitBack(fmt.Sprint("v", i))
	}
}

// wantAdmitted checks which of the hosts can log in to the group.
func (r *rack) wantAdmitted(hosts ...string) {
	r.t.Helper()
	for _, host := range []string{".kept", ".denied", ".added"} {
		if got := r.admits(groupTarget, hostName+host, ""); got != slices.Contains(hosts, host) {
			r.t.Errorf("host %s is admitted: %v", host, got)
		}
	}
}

// applyLeavesSuspended checks that apply mentions suspended hosts, and refuses a change that would admit one.
func (r *rack) applyLeavesSuspended() {
	r.t.Helper()
	file := filepath.Join(r.t.TempDir(), "site.yaml")
	write := func(name string) {
		must(r.t, os.WriteFile(file, fmt.Appendf(nil, "host-groups: {%q: {hosts: {%q: %s}}}", groupTarget, hostName+".denied", name), 0o600))
	}
	write("denied")
	if got := r.try("apply " + file); got.Err != nil || !strings.Contains(got.Stderr, "suspended") {
		r.t.Errorf("apply: %s", got.Output)
	}
	write("renamed")
	r.refused("apply "+file, "is suspended")
}

// TestRestoreOfGroup: the access list of a group returns from its oldest volumes, without an alarm.
func TestRestoreOfGroup(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newGroup(t)
		r.denyAndRestore()
		r.healthy()
		r.wantAdmitted(".kept", ".added")
	})
}

// TestRestoreWithoutList: if the list of a group is too long for any description, its hosts wait for an administrator.
func TestRestoreWithoutList(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newGroup(t)
		for call := range 5 {
			q := &metav1.AllowHostsRequest{Iqn: groupTarget, GenerateChap: true}
			for i := range 90 {
				q.Hosts = append(q.Hosts, &metav1.Host{Initiator: fmt.Sprintf("%s.x%d-%d%s", hostName, call, i, strings.Repeat("x", 160))})
			}
			_, err := r.Admin.AllowHosts(t.Context(), q)
			must(t, err)
		}
		r.denyAndRestore()
		if a := r.AwaitAlarm("hosts-suspended", time.Minute); !strings.Contains(a.GetText(), "denied, kept") {
			t.Errorf("the alarm says %q", a.GetText())
		}
		r.wantAdmitted()
		r.applyLeavesSuspended()
		r.wantAdmitted()
		r.run("target allow %s --host kept", groupTarget)
		r.wantAdmitted(".kept")
		shown := r.run("target show %s", groupTarget)
		for _, line := range []string{`(?m)^Allowed: +kept=`, `(?m)^Suspended: +denied=`} {
			if !regexp.MustCompile(line).MatchString(shown) {
				t.Errorf("target show has no line like %s", line)
			}
		}
		listed := r.run("target hosts")
		if !regexp.MustCompile(`(?m)^denied .* - \(suspended: .*v4\)$`).MatchString(listed) || !regexp.MustCompile(`(?m)^kept .* v4$`).MatchString(listed) {
			t.Error("target hosts does not list the group's volumes for only the allowed host")
		}
	})
}
