package gateway

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/internal/base/network"
)

func TestPortalLinks(t *testing.T) {
	const first, second, host = "10.8.0.1:3260", "10.7.0.1:3260", "10.8.0.100:40000"
	links := map[netip.Addr]network.Link{
		netip.MustParseAddr("10.8.0.1"): {Interface: "bond0.8"},
		netip.MustParseAddr("10.7.0.1"): {Up: true},
		netip.MustParseAddr("10.6.0.1"): {Interface: "unused0"},
	}
	for _, c := range []struct {
		name        string
		listening   []string
		unannounced bool
		// from is the address of a session at the first portal, and arriving means that its packets still arrive.
		from     string
		arriving bool
		want     string
	}{
		{name: "the only portal", listening: []string{first}, from: host, want: "map[10.8.0.1:3260:bond0.8] none=true paths=0"},
		{name: "one of two", listening: []string{first, second}, want: "map[10.8.0.1:3260:bond0.8] none=false paths=0"},
		{name: "a vanished address", listening: []string{"[fd00::1]:3260"}, want: "map[[fd00::1]:3260:] none=true paths=0"},
		{name: "loopback", listening: []string{"127.0.0.2:3260"}, want: "map[] none=false paths=0"},
		{name: "an unused wildcard", listening: []string{"[::]:3260"}, want: "map[] none=false paths=0"},
		{name: "a used wildcard", listening: []string{"[::]:3260"}, from: host, want: "map[10.8.0.1:3260:bond0.8] none=false paths=0"},
		{name: "unannounced", listening: []string{first}, unannounced: true, want: "map[] none=false paths=0"},
		{name: "unannounced and vanished", listening: []string{"10.5.0.1:3260"}, unannounced: true, want: "map[10.5.0.1:3260:] none=true paths=0"},
		{name: "a local host", listening: []string{first}, from: "10.8.0.1:40000", arriving: true, want: "map[10.8.0.1:3260:bond0.8] none=true paths=1"},
		{name: "another interface", listening: []string{first}, from: host, arriving: true, want: "map[] none=false paths=1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var sessions []portal.SessionInfo
				if c.from != "" {
					sessions = []portal.SessionInfo{{Conns: []portal.ConnInfo{{Initiator: c.from, Portal: first, Heard: time.Now()}}}}
				}
				w := &linkWatch{announced: !c.unannounced}
				for second := range 4 {
					if got := w.check(c.listening, links, sessions); len(got.down) > 0 {
						t.Errorf("%v are down after %d s", got.down, second)
					}
					time.Sleep(time.Second)
				}
				if c.arriving {
					sessions[0].Conns[0].Heard = time.Now()
				}
				got := w.check(c.listening, links, sessions)
				if text := fmt.Sprintf("%v none=%v paths=%d", got.down, got.none, countPaths(sessions, got)); text != c.want {
					t.Errorf("got %s, want %s", text, c.want)
				}
				if later := w.check(c.listening, links, nil); len(later.down) < len(got.down) {
					t.Errorf("only %v are down after the session has ended", later.down)
				}
			})
		})
	}
}
