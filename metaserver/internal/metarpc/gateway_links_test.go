package metarpc

import (
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestReachedNeedsTwoCurrentReports: a report without a complaint does not prove that a gateway has reached a chunkserver.
func TestReachedNeedsTwoCurrentReports(t *testing.T) {
	const gateway, chunkserver, revision = 1, 4, 10
	type report struct {
		revision int64
		broken   bool
		// pause is the time until the next report, or until the question. Without one, the next report is a retry.
		pause time.Duration
	}
	good := report{revision: revision, pause: time.Second}
	broken := report{revision: revision, broken: true, pause: time.Second}
	for name, c := range map[string]struct {
		reports []report
		want    bool
	}{
		"two reports":                    {[]report{good, good}, true},
		"a repaired link":                {[]report{broken, good, good}, true},
		"no report":                      {nil, false},
		"the report that makes the link": {[]report{{revision: revision - 1, pause: time.Second}, good}, false},
		"a retry of that report":         {[]report{{revision: revision}, good}, false},
		"the first after a handover":     {[]report{broken, good}, false},
		"the first after a gap":          {[]report{{revision: revision, pause: time.Minute}, good}, false},
		"old reports":                    {[]report{good, {revision: revision, pause: time.Minute}}, false},
		"a link that has broken":         {[]report{good, good, broken}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var links gatewayLinks
				copyset := &metav1.Copyset{Id: 1, Peers: []*metav1.Peer{{Chunkserver: chunkserver, Role: metav1.PeerRole_PEER_ROLE_VOTER}}}
				links.exported(&metav1.Exports{Revision: revision, Copysets: []*metav1.Copyset{copyset}}, func(layout.CopysetID) bool { return false })
				for _, r := range c.reports {
					beat := &metav1.GatewayHeartbeatRequest{Id: gateway, TimeUnixMs: time.Now().UnixMilli(), ExportsRevision: r.revision}
					if r.broken {
						beat.Links = &metav1.Links{Broken: []*metav1.BrokenLink{{Chunkserver: chunkserver, Cause: "no answer"}}}
					}
					links.record(beat)
					time.Sleep(r.pause)
				}

				if got, _ := links.reached(gateway, chunkserver); got != c.want {
					t.Errorf("reached is %v", got)
				}
			})
		})
	}
}
