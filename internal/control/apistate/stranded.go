package apistate

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// PathAgeMin is the age from which a session counts as a path. Linux's multipathd checks a failed path every 5 s, and does
// not use it before.
const PathAgeMin = 10 * time.Second

// Stranded is a session whose host would have no path to its target.
type Stranded struct {
	*metav1.Session
	// Soon is true if the host has another session, which is younger than PathAgeMin.
	Soon bool
	// Unannounced is true if the session is at an unannounced gateway.
	Unannounced bool
}

// StrandedWithout returns the sessions at the stopping gateways whose hosts can rely on no session at another gateway. One that
// is unresponsive or has no link is no path.
//
// An unannounced gateway is the only path of its hosts, and no path of any other. A session with the same names elsewhere
// belongs to another machine, such as the other end of a live migration. gateways should therefore include the stopping ones.
func StrandedWithout(sessions []*metav1.Session, gateways []*metav1.Gateway, stopping ...string) (out []Stranded) {
	serving := map[string]*metav1.Gateway{}
	unannounced := map[string]bool{}
	for _, g := range gateways {
		unannounced[g.GetName()] = len(g.GetUnannouncedPortals()) > 0
		if g.GetUp() && !g.GetCutOff() && !unannounced[g.GetName()] && !slices.Contains(stopping, g.GetName()) {
			serving[g.GetName()] = g
		}
	}
	login := func(s *metav1.Session) string { return strings.ToLower(s.GetInitiator() + " " + s.GetTarget()) }
	reliable := map[string]bool{}
	for _, s := range sessions {
		if g := serving[s.GetGateway()]; g != nil && !s.GetUnresponsive() && !s.GetNoLink() {
			age := g.GetLastHeartbeatUnixMs() + g.GetClockSkewMs() - s.GetSinceUnixMs() // on the gateway's clock
			reliable[login(s)] = reliable[login(s)] || age >= PathAgeMin.Milliseconds()
		}
	}
	for _, s := range sessions {
		switch ok, soon := reliable[login(s)]; {
		case s.GetTarget() == "" || !slices.Contains(stopping, s.GetGateway()):
		case unannounced[s.GetGateway()]:
			out = append(out, Stranded{Session: s, Unannounced: true})
		case !ok:
			out = append(out, Stranded{Session: s, Soon: soon})
		}
	}
	return out
}
