package gateway

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// Sessions are reported to the metaserver every second. With more than sessionsFew sessions, reports are less frequent
// unless a session ends, or their number changes, or that of the working ones.
const (
	sessionsFew    = 64
	reportEvery    = time.Second
	reportEveryFew = 5 * time.Second
)

// reportFailuresMax is the number of consecutive failed reports at which the gateway logs a warning. A metaserver
// failover causes fewer.
const reportFailuresMax = 10

// reportFailures counts consecutive failed session reports.
type reportFailures int

// note logs the result of a report.
func (n *reportFailures) note(log *zap.Logger, err error) {
	if err == nil {
		if *n >= reportFailuresMax {
			log.Info("sessions are reported again")
		}
		*n = 0
		return
	}
	*n++
	if *n == reportFailuresMax {
		log.Warn("cannot report the sessions: session lists are outdated, and rollbacks are refused", zap.Error(err))
		return
	}
	log.Debug("session report failed", zap.Error(err))
}

// reportSessions checks the portals' links and reports the sessions to the metaserver, until ctx ends.
func (g *Gateway) reportSessions(ctx context.Context, node metav1.NodeClient) error {
	var last time.Time
	var failures reportFailures
	var reported [2]int // the numbers of sessions, and of those that are paths
	watch := &linkWatch{announced: g.cfg.Announced()}
	for {
		if p := g.portal.Load(); p != nil {
			endings := g.registry.Endings() // before the sessions, so that no ending is newer than they are
			list := p.Sessions()
			endings = withoutSession(endings, list)
			links := g.checkLinks(watch, p, list)
			counts := [2]int{len(list), countPaths(list, links)}
			if len(list) <= sessionsFew || counts != reported || len(endings) > 0 || time.Since(last) >= reportEveryFew {
				last = time.Now()
				reported = counts
				sessions := newSessions(list, links)
				g.addAccessStates(sessions)
				for i := range list {
					sessions[i].OutdatedSecret = g.registry.Outdated(list[i].Login)
				}
				lost := append(newTimedOut(p.Timeouts(), links), newStalled(p.Stalls())...)
				attempt, cancel := context.WithTimeout(ctx, registerTimeout)
				_, err := node.ReportSessions(attempt, &metav1.ReportSessionsRequest{
					Gateway: g.id.Load(), Sessions: sessions, TimedOut: lost, RefusedLogins: newRefusedLogins(p.Refusals()),
					Ended: newEndedLogins(endings),
				})
				cancel()
				if err == nil {
					g.registry.Reported(endings)
				}
				failures.note(g.log, err)
			}
		}
		if err := wait.Sleep(ctx, reportEvery); err != nil {
			return err
		}
	}
}

// checkLinks updates and returns the state of the portals.
func (g *Gateway) checkLinks(watch *linkWatch, p *portal.Portal, list []portal.SessionInfo) *portalLinks {
	before := g.links.Load()
	addresses, err := network.Links()
	if err != nil {
		g.log.Debug("cannot read the state of the network interfaces", zap.Error(err))
		return before
	}
	now := watch.check(p.Listening(), addresses, list)
	for address, name := range now.down {
		if before.has(address.String()) {
			g.log.Warn("portal has no link", zap.Stringer("portal", address), zap.String("interface", name))
		}
	}
	for address := range before.down {
		if now.has(address.String()) {
			g.log.Info("portal has a link again", zap.Stringer("portal", address))
		}
	}
	g.links.Store(now)
	return now
}

// sessionFaults returns why a session is no path. It is one if any of its connections works.
func sessionFaults(s *portal.SessionInfo, links *portalLinks) (unresponsive, noLink bool) {
	if len(s.Conns) > 0 && !slices.ContainsFunc(s.Conns, links.carries) {
		return false, true
	}
	return !slices.ContainsFunc(s.Conns, func(c portal.ConnInfo) bool { return links.carries(c) && !c.Overdue }), false
}

func countPaths(list []portal.SessionInfo, links *portalLinks) (n int) {
	for i := range list {
		if unresponsive, noLink := sessionFaults(&list[i], links); !unresponsive && !noLink {
			n++
		}
	}
	return n
}

// withoutSession returns the endings of the hosts that have no session with the target. The others wait for a later report,
// because a session is still listed while it closes.
func withoutSession(endings []target.Ending, sessions []portal.SessionInfo) []target.Ending {
	if len(endings) == 0 {
		return nil
	}
	live := map[target.Login]bool{}
	for i := range sessions {
		l := sessions[i].Login
		live[target.Login{Target: l.TargetName, Initiator: l.InitiatorName}] = true
	}
	return slices.DeleteFunc(endings, func(e target.Ending) bool { return live[e.Login] })
}

// newEndedLogins converts endings to API messages.
func newEndedLogins(list []target.Ending) (out []*metav1.EndedLogin) {
	for _, e := range list {
		out = append(out, &metav1.EndedLogin{Initiator: e.Initiator, Target: e.Target, LoggedOut: e.LoggedOut})
	}
	return out
}

// newTimedOut converts timeouts to API messages.
func newTimedOut(list []portal.Timeout, links *portalLinks) (out []*metav1.LostPath) {
	for _, t := range list {
		m := &metav1.LostPath{Initiator: t.Initiator, Target: t.Target, SinceUnixMs: t.Heard.UnixMilli(), Cause: apistate.PathTimeout}
		if !links.has(t.Portal) {
			m.Cause = apistate.PathNoLink
		}
		out = append(out, m)
	}
	return out
}

// newStalled converts stalls to API messages. They follow the timeouts in a report, and so take precedence.
func newStalled(list []portal.Stall) (out []*metav1.LostPath) {
	for _, s := range list {
		out = append(out, &metav1.LostPath{
			Initiator: s.Initiator, Target: s.Target, SinceUnixMs: s.Since.UnixMilli(), Cause: apistate.PathStalled,
			Address: s.Host, Portal: s.Portal, Mtu: s.MTU,
		})
	}
	return out
}

// refusalReasons has the values of RefusedLogin.reason, except for apistate.RefusedOther.
var refusalReasons = map[login.Status]string{
	login.StatusSuccess:               apistate.RefusedDiscoveryOnly,
	login.StatusAuthorizationFailure:  apistate.RefusedNotAllowed,
	login.StatusNotFound:              apistate.RefusedNoTarget,
	login.StatusAuthenticationFailure: apistate.RefusedAuthentication,
}

// newRefusedLogins converts refusals to API messages.
func newRefusedLogins(list []portal.Refusal) (out []*metav1.RefusedLogin) {
	for i := range list {
		r := &list[i]
		out = append(out, &metav1.RefusedLogin{
			Initiator: r.Initiator, Target: r.Target, Address: r.Host, Reason: cmp.Or(refusalReasons[r.Status], apistate.RefusedOther), Detail: r.Detail,
			Count: r.Count, FirstUnixMs: r.First.UnixMilli(), LastUnixMs: r.Last.UnixMilli(), HasAccess: r.HasAccess,
		})
	}
	return out
}

// newSessions converts sessions to API messages.
func newSessions(list []portal.SessionInfo, links *portalLinks) []*metav1.Session {
	out := make([]*metav1.Session, 0, len(list))
	for i := range list {
		s := &list[i]
		l := list[i].Login
		m := &metav1.Session{
			Tsih: uint32(l.TSIH), Isid: fmt.Sprint(l.ISID), Initiator: l.InitiatorName, Alias: l.InitiatorAlias, Target: l.TargetName,
			User: l.User, SinceUnixMs: s.Since.UnixMilli(), Keys: keysOf(&l.Params),
			InFlight: uint32(s.InFlight), Window: uint32(s.Window),
			Commands: s.Stats.Commands, Failed: s.Stats.Failed, Aborted: s.Stats.Aborted, Rejected: s.Stats.Rejected,
			ReadBytes: s.Stats.ReadBytes, WriteBytes: s.Stats.WriteBytes, Avoided: s.Avoided,
		}
		m.Unresponsive, m.NoLink = sessionFaults(s, links)
		for _, lun := range s.HiddenLUNs {
			m.HiddenLuns = append(m.HiddenLuns, uint32(lun))
		}
		for _, c := range s.Conns {
			m.Connections = append(m.Connections, &metav1.Connection{
				Cid: uint32(c.Login.CID), Initiator: c.Initiator, Portal: c.Portal,
				HeaderDigest: c.Login.Params.HeaderDigest.String(), DataDigest: c.Login.Params.DataDigest.String(),
			})
		}
		out = append(out, m)
	}
	return out
}

// accessStates has the values of Session.access_state.
var accessStates = map[scsi.AccessState]string{
	scsi.ActiveOptimized:    apistate.AccessOptimized,
	scsi.ActiveNonOptimized: apistate.AccessNonOptimized,
	scsi.Unavailable:        apistate.AccessUnavailable,
}

// addAccessStates sets the ALUA state of each session with a target. That also tells the metaserver that this gateway
// follows Exports.host_paths.
func (g *Gateway) addAccessStates(sessions []*metav1.Session) {
	group := uint16(g.registration.GetTpgt())
	for _, s := range sessions {
		if s.GetTarget() != "" {
			s.AccessState = accessStates[g.registry.AccessState(target.Login{Target: s.GetTarget(), Initiator: s.GetInitiator()}, group)]
		}
	}
}

// keysOf returns the negotiated values of a session, by key.
func keysOf(p *login.Params) map[string]string {
	number := func(n uint32) string { return strconv.FormatUint(uint64(n), 10) }
	truth := func(b bool) string {
		if b {
			return "Yes"
		}
		return "No"
	}
	return map[string]string{
		"MaxConnections":      number(uint32(p.MaxConnections)),
		"InitialR2T":          truth(p.InitialR2T),
		"ImmediateData":       truth(p.ImmediateData),
		"MaxBurstLength":      number(p.MaxBurstLength),
		"FirstBurstLength":    number(p.FirstBurstLength),
		"DefaultTime2Wait":    number(uint32(p.DefaultTime2Wait)),
		"DefaultTime2Retain":  number(uint32(p.DefaultTime2Retain)),
		"MaxOutstandingR2T":   number(uint32(p.MaxOutstandingR2T)),
		"DataPDUInOrder":      truth(p.DataPDUInOrder),
		"DataSequenceInOrder": truth(p.DataSequenceInOrder),
		"ErrorRecoveryLevel":  number(uint32(p.ErrorRecoveryLevel)),
		"TaskReporting":       p.TaskReporting.String(),
		"iSCSIProtocolLevel":  number(uint32(p.ISCSIProtocolLevel)),
		// The longest data segment that the initiator accepts on the first connection.
		"MaxRecvDataSegmentLength": number(p.InitiatorMaxRecvDataSegmentLength),
	}
}
