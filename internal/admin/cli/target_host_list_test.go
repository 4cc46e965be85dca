package cli

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestSuspendedHostHasNoAccess: neither its entry nor a session that is about to end gives it a volume.
func TestSuspendedHostHasNoAccess(t *testing.T) {
	const initiator = "iqn.2026-12.com.example:db"
	target := func(volume string, suspended bool) *metav1.Target {
		return &metav1.Target{
			Iqn: volume, Luns: []*metav1.LUN{{Volume: volume}}, Initiators: []*metav1.Initiator{{Name: initiator, Suspended: suspended}},
		}
	}
	hosts := collectHosts([]*metav1.Target{target("data", true), target("log", false)}, []*metav1.Session{{Initiator: initiator, Target: "data"}})
	if len(hosts) != 1 || hosts[0].volumesText() != "log (suspended: data)" {
		t.Errorf("%+v", hosts[0])
	}
	var out strings.Builder
	writeBindings(&out, []bindingOut{{Host: "db", Suspended: true}})
	if text := out.String(); strings.Contains(text, "Bound to") || !strings.Contains(text, "Suspended") {
		t.Error(text)
	}
}
