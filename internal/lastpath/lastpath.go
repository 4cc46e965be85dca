// Package lastpath finds the hosts that depend on a gateway. It uses only messages that every release sends.
package lastpath

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// AgeMin is the age from which a session counts as a path. Linux's multipathd checks a failed path every 5 s, and does
// not use it before.
const AgeMin = 10 * time.Second

// Stranded is a session whose host would have no path to its target.
type Stranded struct {
	*metav1.Session
	// Soon is true if the host has another session, which is younger than AgeMin.
	Soon bool
}

// Without returns the sessions at the stopping gateways whose hosts can rely on no session at another gateway.
func Without(sessions []*metav1.Session, gateways []*metav1.Gateway, stopping ...string) (out []Stranded) {
	serving := map[string]*metav1.Gateway{}
	for _, g := range gateways {
		if g.GetUp() && !g.GetCutOff() && !slices.Contains(stopping, g.GetName()) {
			serving[g.GetName()] = g
		}
	}
	login := func(s *metav1.Session) string { return strings.ToLower(s.GetInitiator() + " " + s.GetTarget()) }
	reliable := map[string]bool{}
	for _, s := range sessions {
		if g := serving[s.GetGateway()]; g != nil {
			age := g.GetLastHeartbeatUnixMs() + g.GetClockSkewMs() - s.GetSinceUnixMs() // on the gateway's clock
			reliable[login(s)] = reliable[login(s)] || age >= AgeMin.Milliseconds()
		}
	}
	for _, s := range sessions {
		if ok, soon := reliable[login(s)]; !ok && s.GetTarget() != "" && slices.Contains(stopping, s.GetGateway()) {
			out = append(out, Stranded{s, soon})
		}
	}
	return out
}
