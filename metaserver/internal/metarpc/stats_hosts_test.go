package metarpc

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestHostFigures: the paths of a host add up as rates. Totals from before the previous report never count, nor do
// discovery sessions, hidden targets and gateways that are down.
func TestHostFigures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table sessionTable
		session := func(initiator, target string, since int64, n uint64) *metav1.Session {
			return &metav1.Session{Initiator: initiator, Target: target, SinceUnixMs: since, Commands: n, ReadBytes: 2 * n, WriteBytes: 3 * n, InFlight: 1}
		}
		report := func(gateway uint64, list ...*metav1.Session) {
			if err := table.report(gateway, "g", list); err != nil {
				t.Fatal(err)
			}
		}
		report(1, session("a", "t", 1, 1000), session("a", "hidden", 1, 0), session("again", "t", 1, 10))
		report(2, session("a", "t", 1, 0))
		report(3, session("a", "t", 1, 0))
		time.Sleep(time.Second)
		report(1, session("new", "t", 1, 900), session("a", "t", 1, 1100), session("a", "hidden", 1, 7), session("again", "t", 2, 50), session("b", "", 1, 0))
		report(3, session("a", "t", 1, 500))
		time.Sleep(4 * time.Second)
		named := session("a", "t", 1, 50)
		named.Host = "web"
		report(2, named)

		gateways := []topology.Gateway{{ID: 1, Up: true}, {ID: 2, Up: true}, {ID: 3}}
		got := table.hostFigures(gateways, func(target string) bool { return target != "hidden" })
		want := []*metav1.HostFigures{
			{Initiator: "again", Sessions: 1, Waiting: 1},
			{Initiator: "new", Sessions: 1, Waiting: 1},
			{Initiator: "a", Host: "web", Sessions: 2, Waiting: 2, CommandsPerSecond: 110, ReadBytesPerSecond: 220, WrittenBytesPerSecond: 330},
		}
		if !slices.EqualFunc(got, want, func(a, b *metav1.HostFigures) bool { return proto.Equal(a, b) }) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
