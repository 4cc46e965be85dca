package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// sessionOut is an iSCSI session in JSON.
type sessionOut struct {
	Gateway     string            `json:"gateway"`
	TSIH        uint32            `json:"tsih"`
	ISID        string            `json:"isid"`
	Initiator   string            `json:"initiator"`
	Host        string            `json:"host,omitempty"`
	Alias       string            `json:"alias"`
	Target      string            `json:"target"`
	User        string            `json:"user"`
	SinceUnixMs int64             `json:"since_unix_ms"`
	Connections []connectionOut   `json:"connections"`
	Keys        map[string]string `json:"keys"`
	InFlight    uint32            `json:"in_flight"`
	Window      uint32            `json:"window"`
	Commands    uint64            `json:"commands"`
	Failed      uint64            `json:"failed"`
	Aborted     uint64            `json:"aborted"`
	Rejected    uint64            `json:"rejected"`
	ReadBytes   uint64            `json:"read_bytes"`
	WriteBytes  uint64            `json:"write_bytes"`
	// Unresponsive and NoLink say why the session is no path.
	Unresponsive bool `json:"unresponsive,omitempty"`
	NoLink       bool `json:"no_link,omitempty"`
	// AccessState is the ALUA state of the path.
	AccessState string `json:"access_state,omitempty"`
	// HiddenLUNs are those at which the session has had another volume.
	HiddenLUNs []uint32 `json:"hidden_luns,omitempty"`
	// OutdatedSecret means that the credentials of the login would now be refused.
	OutdatedSecret bool `json:"outdated_secret,omitempty"`
}

type connectionOut struct {
	CID          uint32 `json:"cid"`
	Initiator    string `json:"initiator"`
	Portal       string `json:"portal"`
	HeaderDigest string `json:"header_digest"`
	DataDigest   string `json:"data_digest"`
}

var newSessionOut = converter[*metav1.Session, sessionOut]()

// from returns the addresses from which the initiator connects.
func (s *sessionOut) from() string {
	var out []string
	for _, c := range s.Connections {
		out = append(out, c.Initiator)
	}
	return format.List(out)
}

// state says whether the session is a path.
func (s *sessionOut) state() string {
	switch {
	case s.NoLink:
		return "no link"
	case s.Unresponsive:
		return "not responding"
	case s.OutdatedSecret:
		return "up, old secret"
	}
	return "up"
}

// depth returns the number of commands in flight and the size of the window.
func (s *sessionOut) depth() string { return fmt.Sprintf("%d/%d", s.InFlight, s.Window) }

func sessionCommand() *cobra.Command {
	return newGroup("session", "Show iSCSI sessions", sessionList())
}

// lostPathOut is a path that has ended without a logout, in JSON.
type lostPathOut struct {
	Initiator   string `json:"initiator"`
	Target      string `json:"target"`
	Gateway     string `json:"gateway"`
	Last        bool   `json:"last"`
	SinceUnixMs int64  `json:"since_unix_ms"`
	Cause       string `json:"cause,omitempty"`
}

// lossCause says why a path was lost.
func lossCause(l *metav1.LostPath) string {
	switch l.GetCause() {
	case apistate.PathNoLink:
		return fmt.Sprintf("its portal at gateway %s has no link", l.GetGateway())
	case apistate.PathStalled:
		return fmt.Sprintf("data does not get through between %s and portal %s (MTU %d)", l.GetAddress(), l.GetPortal(), l.GetMtu())
	case apistate.PathTimeout:
		return fmt.Sprintf("its session at gateway %s has timed out", l.GetGateway())
	}
	return fmt.Sprintf("gateway %s is down", l.GetGateway())
}

// listSessions returns the sessions that match a request. It reports the matching hosts that have lost their last path.
func (inv *invocation) listSessions(ctx context.Context, r *metav1.ListSessionsRequest) ([]sessionOut, error) {
	reply, err := inv.Admin.ListSessions(ctx, r)
	if err != nil {
		return nil, err
	}
	return inv.sessionsOf(reply), nil
}

// sessionsOf returns the sessions in a reply, and reports the hosts that have lost their last path or cannot use a LUN.
func (inv *invocation) sessionsOf(reply *metav1.ListSessionsReply) []sessionOut {
	for _, l := range reply.GetLostPaths() {
		if l.GetLast() {
			inv.Err.Note("Host %s has no path to %s: %s.", l.GetInitiator(), l.GetTarget(), lossCause(l))
		}
	}
	out := []sessionOut{}
	for _, m := range reply.GetSessions() {
		out = append(out, newSessionOut(m))
		for _, lun := range m.GetHiddenLuns() {
			inv.Err.Note("Host %s cannot use LUN %d of %s at %s, because it has had another volume there: remove that disk, and log out and in again.",
				cmp.Or(m.GetHost(), m.GetInitiator()), lun, m.GetTarget(), m.GetGateway())
		}
	}
	return out
}

func sessionList() *cobra.Command {
	r := &metav1.ListSessionsRequest{}
	var keys, refused bool
	c := newCommand("list", "List iSCSI sessions", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		reply, err := inv.Admin.ListSessions(ctx, r)
		if err != nil {
			return err
		}
		if refused {
			logins := newRefusedLoginsOut(reply.GetRefusedLogins())
			return inv.Print(logins, func(w io.Writer) { writeRefusedLogins(w, logins) })
		}
		inv.notePage(reply.GetNext())
		out := inv.sessionsOf(reply)
		for _, l := range reply.GetLostPaths() {
			if !l.GetLast() && (l.GetCause() == apistate.PathTimeout || l.GetCause() == apistate.PathStalled) {
				inv.Err.Note("Host %s has lost a path to %s: %s.", l.GetInitiator(), l.GetTarget(), lossCause(l))
			}
		}
		inv.noteRefusedLogins(reply.GetRefusedLogins())
		if len(out) == 0 && r.GetTarget() != "" {
			if _, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: r.GetTarget()}); err != nil {
				inv.Err.Note("%s", status.Convert(err).Message()) // not an error: the target may have been deleted, and the empty list is correct
			}
		}
		return inv.Print(out, func(w io.Writer) {
			named := slices.ContainsFunc(out, func(o sessionOut) bool { return o.Host != "" })
			writeRow(w, optionalFirst(named, "HOST", "GATEWAY", "TSIH", "INITIATOR", "FROM", "TARGET", "SINCE", "DEPTH", "COMMANDS", "READ", "WRITTEN",
				"FAILED", "ABORTED", "PATH", "STATE")...)
			for _, o := range out {
				writeRow(w, optionalFirst(named, format.OrDash(o.Host), o.Gateway, o.TSIH, o.Initiator, o.from(), format.OrDash(o.Target),
					format.Age(o.SinceUnixMs), o.depth(), o.Commands, format.Size(o.ReadBytes), format.Size(o.WriteBytes), o.Failed, o.Aborted,
					format.OrDash(o.AccessState), o.state())...)
				if keys {
					writeRow(w, "", "", keysText(o.Keys))
				}
			}
		})
	})
	c.Long = c.Short + `.

The list is based on the gateways' reports and may be a few seconds old. A
multipath host has a session with each gateway that it is connected to. A
session that is not responding or has no link does not count as a path. PATH is
the ALUA state that the gateway reports to the host.

Notes on stderr report lost paths, and the logins that were refused in the last
10 minutes. --refused lists all of those logins, with their details.`
	c.Flags().StringVar(&r.Target, "target", "", "only list sessions of the target with this short `NAME` or IQN")
	c.Flags().StringVar(&r.Initiator, "initiator", "", "only list sessions of the host with this readable `NAME` or IQN")
	c.Flags().StringVar(&r.Gateway, "gateway", "", "only list sessions on the gateway with this `NAME`")
	c.Flags().BoolVar(&keys, "keys", false, "also show the negotiated keys (always included in JSON)")
	c.Flags().BoolVar(&refused, "refused", false, "list the recently refused logins instead")
	pageFlags(c, &r.Limit, &r.After)
	c.MarkFlagsMutuallyExclusive("refused", "limit")
	c.MarkFlagsMutuallyExclusive("refused", "after")
	return c
}

// keysText formats negotiated keys, sorted by name.
func keysText(keys map[string]string) string {
	var out []string
	for k, v := range keys {
		out = append(out, k+"="+v)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}
