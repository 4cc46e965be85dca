package metarpc

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestUnusedNeedsFreshReports: only a report that arrives during the check shows that a volume is unused. Gateway 1 always
// reports that it has no sessions. Gateway 2 has done so a second before the check.
func TestUnusedNeedsFreshReports(t *testing.T) {
	host := []*metav1.Session{{Initiator: "iqn.host", Target: "iqn.t"}}
	for _, c := range []struct {
		name     string
		down     bool
		unmapped bool
		next     time.Duration // until the next report of gateway 2; 0: there is none
		list     []*metav1.Session
		refusal  string
	}{
		{name: "fresh", next: time.Second},
		{name: "fresh with a host", next: time.Second, list: host, refusal: "hosts are logged in: iqn.host"},
		{name: "many sessions", next: 6 * time.Second},
		{name: "many sessions with a host", next: 6 * time.Second, list: host, refusal: "hosts are logged in"},
		{name: "stale", refusal: "gateway 'gw 2' does not report its sessions"},
		{name: "down", down: true, refusal: "(ashlar gateway remove 'gw 2')"},
		{name: "down, and no host can reach the volume", down: true, unmapped: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var table sessionTable
				report := func(gateway uint64, after time.Duration, list []*metav1.Session) {
					timer := time.AfterFunc(after, func() {
						if err := table.report(gateway, "gw", list); err != nil {
							t.Error(err)
						}
					})
					t.Cleanup(func() { timer.Stop() })
				}
				report(2, 0, nil)
				time.Sleep(time.Second)
				report(1, time.Second, nil)
				if c.next != 0 {
					report(2, c.next, c.list)
				}
				luns := []string{"iqn.t/0"}
				if c.unmapped {
					luns = nil
				}
				hosts, silent, err := table.hostsOf(t.Context(), []topology.Gateway{
					{GatewayRecord: topology.GatewayRecord{ID: 1, Name: "gw-1"}, Up: true, MayServe: true},
					{GatewayRecord: topology.GatewayRecord{ID: 2, Name: "gw 2"}, Up: !c.down, MayServe: !c.down},
				}, luns)
				if len(hosts) > 0 {
					err = errors.New("hosts are logged in: " + hosts[0])
				} else if silent != nil {
					err = unreported(silent, "v")
				}
				if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
					t.Errorf("got %v, want %q", err, c.refusal)
				}
			})
		})
	}
}
