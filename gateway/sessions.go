package gateway

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/internal/wait"
)

// Sessions are reported to the metaserver every second. With more than sessionsFew sessions, reports are less frequent
// unless the count changes.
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

// reportSessions reports the sessions to the metaserver until ctx ends.
func (g *Gateway) reportSessions(ctx context.Context, node metav1.NodeClient) error {
	var last time.Time
	var failures reportFailures
	for count := 0; ; {
		if p, n := g.portal.Load(), len(g.registry.Sessions()); p != nil && (n <= sessionsFew || n != count || time.Since(last) >= reportEveryFew) {
			list := newSessions(p.Sessions())
			last = time.Now()
			count = n
			attempt, cancel := context.WithTimeout(ctx, registerTimeout)
			_, err := node.ReportSessions(attempt, &metav1.ReportSessionsRequest{Gateway: g.id.Load(), Sessions: list})
			cancel()
			failures.note(g.log, err)
		}
		if err := wait.Sleep(ctx, reportEvery); err != nil {
			return err
		}
	}
}

// newSessions converts sessions to API messages.
func newSessions(list []portal.SessionInfo) []*metav1.Session {
	out := make([]*metav1.Session, 0, len(list))
	for i := range list {
		s := &list[i]
		l := list[i].Login
		m := &metav1.Session{
			Tsih: uint32(l.TSIH), Isid: fmt.Sprint(l.ISID), Initiator: l.InitiatorName, Alias: l.InitiatorAlias, Target: l.TargetName,
			User: l.User, SinceUnixMs: s.Since.UnixMilli(), Keys: keysOf(&l.Params),
			InFlight: uint32(s.InFlight), Window: uint32(s.Window),
			Commands: s.Stats.Commands, Failed: s.Stats.Failed, Aborted: s.Stats.Aborted, Rejected: s.Stats.Rejected,
			ReadBytes: s.Stats.ReadBytes, WriteBytes: s.Stats.WriteBytes,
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
