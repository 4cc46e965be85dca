package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// hostsShown bounds the named hosts.
const hostsShown = 10

// loggedInHosts returns the hosts that are logged in to a target. An initiator that is not empty or "*" selects one of them.
// Without an answer users returns none: the change itself matters more.
func (s *session) loggedInHosts(ctx context.Context, target, initiator string) []string {
	if initiator == "*" {
		initiator = ""
	}
	list, err := s.listSessions(ctx, &metav1.ListSessionsRequest{Target: target, Initiator: initiator})
	if err != nil {
		return nil
	}
	var out []string
	for _, o := range list {
		if !slices.Contains(out, o.Initiator) {
			out = append(out, o.Initiator)
		}
	}
	slices.Sort(out)
	return out
}

// warnAffectedHosts names the hosts that a change has taken something from.
func (s *session) warnAffectedHosts(what string, hosts []string) {
	if len(hosts) == 0 {
		return
	}
	more := ""
	if n := len(hosts) - hostsShown; n > 0 {
		hosts, more = hosts[:hostsShown], fmt.Sprintf(" and %d more", n)
	}
	_, _ = fmt.Fprintf(s.Err, "%s: %s%s\n", what, strings.Join(hosts, ", "), more)
}
