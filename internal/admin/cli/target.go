package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// targetOut is a target in JSON.
type targetOut struct {
	IQN           string         `json:"iqn"`
	Name          string         `json:"name,omitempty"`
	CreatedUnixMs int64          `json:"created_unix_ms"`
	LUNs          []lunOut       `json:"luns"`
	Initiators    []initiatorOut `json:"initiators"`
	Redirects     []redirectOut  `json:"redirects"`
	// Sessions is set only by "target show".
	Sessions []sessionOut `json:"sessions,omitempty" from:"-"`
	// PendingGateways is set only after a change that some gateways have not confirmed.
	PendingGateways []string `json:"pending_gateways,omitempty"`
	// PendingCopysets is set only after an access revocation that has not reached some copysets yet.
	PendingCopysets []uint64 `json:"pending_copysets,omitempty"`
}

type lunOut struct {
	LUN      uint32 `json:"lun"`
	Volume   string `json:"volume"`
	VolumeID uint64 `json:"volume_id"`
	ReadOnly bool   `json:"read_only"`
}

type initiatorOut struct {
	Name       string `json:"name"`
	ChapUser   string `json:"chap_user"`
	MutualUser string `json:"mutual_user"`
	// ChapRotating is set while the old secret is still valid.
	ChapRotating bool `json:"chap_rotating"`
	// Host is the readable name.
	Host          string `json:"host,omitempty"`
	ChapGenerated bool   `json:"chap_generated,omitempty"`
	// Suspended means that the entry admits no host until it is allowed again, after a metadata restore.
	Suspended bool `json:"suspended,omitempty"`
}

type redirectOut struct {
	Gateway   string `json:"gateway"`
	Address   string `json:"address"`
	Permanent bool   `json:"permanent"`
}

var newTargetOut = converter[*metav1.Target, targetOut]()

func targetCommand() *cobra.Command {
	return newGroup("target", "Manage iSCSI targets and host groups, their LUNs and access lists",
		targetCreate(), targetList(), targetShow(), targetDelete(), targetMap(), targetUnmap(), targetAllow(), targetDeny(), targetRedirect(),
		targetScript(), targetHostList())
}

// printTarget prints one target.
func (inv *invocation) printTarget(t *metav1.Target, err error) error {
	if err != nil {
		return err
	}
	return inv.showTarget(newTargetOut(t))
}

func (inv *invocation) showTarget(o targetOut) error {
	inv.warnPendingRevocation(o.PendingGateways, o.PendingCopysets)
	return inv.Print(o, func(w io.Writer) {
		if o.Name != "" {
			writeField(w, "Name", o.Name)
		}
		writeField(w, "IQN", o.IQN)
		writeField(w, "Created", format.Age(o.CreatedUnixMs))
		for _, l := range o.LUNs {
			note := ""
			if l.ReadOnly {
				note = " (read-only)"
			}
			writeField(w, fmt.Sprintf("LUN %d", l.LUN), l.Volume+note)
		}
		for _, i := range slices.SortedStableFunc(slices.Values(o.Initiators), func(a, b initiatorOut) int { return strings.Compare(a.Host, b.Host) }) {
			if i.Suspended {
				writeField(w, "Suspended", i.text())
			} else {
				writeField(w, "Allowed", i.text())
			}
		}
		if len(o.Initiators) == 0 {
			writeField(w, "Allowed", "no initiator: see ashlar target allow")
		}
		for _, r := range o.Redirects {
			writeField(w, "Redirect", redirectText(r))
		}
		for _, i := range o.Sessions {
			writeField(w, "Session", fmt.Sprintf("%s from %s at %s, %s, %d commands (%s in flight, %d failed, %d aborted), %s read, %s written",
				cmp.Or(i.Host, i.Initiator), i.from(), i.Gateway, format.Age(i.SinceUnixMs), i.Commands, i.depth(), i.Failed, i.Aborted,
				format.Size(i.ReadBytes), format.Size(i.WriteBytes)))
		}
		if absent := o.absentHosts(); len(absent) > 0 {
			writeField(w, "Not logged in", format.List(absent))
		}
		if outdated := o.outdatedHosts(); len(outdated) > 0 {
			writeField(w, "Old secret", format.List(outdated))
		}
	})
}

// outdatedHosts returns the hosts that have a session whose credentials would now be refused.
func (o *targetOut) outdatedHosts() []string {
	var hosts []string
	for _, s := range o.Sessions {
		if s.OutdatedSecret {
			hosts = append(hosts, cmp.Or(s.Host, s.Initiator))
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// absentHosts returns the hosts of a host group that have no session, while others have one.
func (o *targetOut) absentHosts() []string {
	var absent []string
	for _, i := range o.Initiators {
		loggedIn := slices.ContainsFunc(o.Sessions, func(s sessionOut) bool { return s.Initiator == i.Name })
		inGroup := i.Name != "*" && (o.Name != "" || i.Host != "")
		if len(o.Sessions) > 0 && inGroup && !loggedIn && !i.Suspended {
			absent = append(absent, cmp.Or(i.Host, i.Name))
		}
	}
	slices.Sort(absent)
	return absent
}

// text describes an access entry.
func (i *initiatorOut) text() string {
	if i.Host == "" {
		return i.Name + authText(*i)
	}
	return i.Host + "=" + i.Name + authText(*i)
}

// warnPendingGateways reports gateways that have not confirmed a change. The change is in effect everywhere else.
func (inv *invocation) warnPendingGateways(gateways []string) {
	for _, g := range gateways {
		_, _ = fmt.Fprintf(inv.Err, "gateway %s has not confirmed the change; it will apply it when it reaches a metaserver\n", g)
	}
}

// warnPendingCopysets reports copysets that have not received a change yet. meanwhile describes the consequence until
// they do.
func (inv *invocation) warnPendingCopysets(copysets []uint64, meanwhile string) {
	if len(copysets) > 0 {
		_, _ = fmt.Fprintf(inv.Err, "copysets %d have not received the change; they will when they have a quorum, and until then %s\n",
			copysets, meanwhile)
	}
}

// warnPendingRevocation reports the gateways and copysets that a revocation of access has not reached yet.
func (inv *invocation) warnPendingRevocation(gateways []string, copysets []uint64) {
	inv.warnPendingGateways(gateways)
	inv.warnPendingCopysets(copysets, "writes that were in flight may still be applied there")
}

// authText describes the authentication of an initiator.
func authText(i initiatorOut) string {
	note := ""
	if i.ChapRotating {
		note = ", the old secret is still valid"
	}
	if i.ChapGenerated {
		note = ", generated secret"
	}
	switch {
	case i.MutualUser != "":
		return fmt.Sprintf(" (mutual CHAP, users %s and %s%s)", i.ChapUser, i.MutualUser, note)
	case i.ChapUser != "":
		return fmt.Sprintf(" (CHAP, user %s%s)", i.ChapUser, note)
	}
	return " (no authentication)"
}

func targetList() *cobra.Command {
	q := &metav1.ListTargetsRequest{}
	c := newCommand("list", "List targets", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListTargets(ctx, q)
		if err != nil {
			return err
		}
		inv.notePage(r.GetNext())
		out := collect(r.GetTargets(), newTargetOut)
		return inv.Print(out, func(w io.Writer) {
			named := slices.ContainsFunc(out, func(t targetOut) bool { return t.Name != "" })
			writeRow(w, optionalFirst(named, "NAME", "IQN", "LUNS", "INITIATORS")...)
			for _, t := range out {
				writeRow(w, optionalFirst(named, format.OrDash(t.Name), t.IQN, len(t.LUNs), len(t.Initiators))...)
			}
		})
	})
	pageFlags(c, &q.Limit, &q.After)
	return c
}

// optionalFirst returns the cells of a row whose first column is shown only if some row needs it.
func optionalFirst(shown bool, cells ...any) []any {
	if shown {
		return cells
	}
	return cells[1:]
}

func targetShow() *cobra.Command {
	return newCommand("show TARGET", "Show a target and its sessions", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: args[0]})
		if err != nil {
			return err
		}
		o := newTargetOut(t)
		o.Sessions, err = inv.listSessions(ctx, &metav1.ListSessionsRequest{Target: t.GetIqn()})
		if err != nil {
			return err
		}
		if err := inv.showTarget(o); err != nil {
			return err
		}
		if hosts := o.outdatedHosts(); len(hosts) > 0 {
			inv.Err.Note("The CHAP secret of %s has changed since the login, so a reconnect with the old one will fail. %s",
				format.List(hosts), inv.newSecretRemedy(t))
		}
		return nil
	})
}

func targetDelete() *cobra.Command {
	c := newCommand("delete TARGET", "Delete a target that has no LUNs", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		r, err := inv.Admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: args[0]})
		if err != nil {
			return err
		}
		inv.warnPendingGateways(r.GetPendingGateways())
		return inv.printDeleted("target", args[0])
	})
	c.Long = c.Short + ".\n\nIts hosts keep trying to log in, until you remove their paths."
	c.Example = "  ashlar target delete iqn.2026-12.com.example:vm-1"
	return c
}

// redirectText describes a redirect.
func redirectText(r redirectOut) string {
	from, how := "every gateway", "temporarily"
	if r.Gateway != "" {
		from = "gateway " + r.Gateway
	}
	if r.Permanent {
		how = "permanently"
	}
	return fmt.Sprintf("from %s to %s, %s", from, r.Address, how)
}

func targetRedirect() *cobra.Command {
	q := &metav1.RedirectTargetRequest{Redirect: &metav1.Redirect{}}
	off := false
	c := newCommand("redirect TARGET --to HOST:PORT | --off", "Redirect logins to a target to another gateway", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if off == (q.Redirect.GetAddress() != "") {
				return errors.New("specify either --to HOST:PORT to redirect initiators, or --off to remove a redirect")
			}
			q.Iqn = args[0]
			return inv.printTarget(inv.Admin.RedirectTarget(ctx, q))
		})
	c.Example = "  ashlar target redirect iqn.2026-12.com.example:vm-1 --to 10.0.0.2:3260"
	c.Flags().StringVar(&q.Redirect.Gateway, "gateway", "", "`NAME` of the gateway that redirects (default: all except the one at --to)")
	c.Flags().StringVar(&q.Redirect.Address, "to", "", "redirect initiators to the portal at `HOST:PORT`")
	c.Flags().BoolVar(&q.Redirect.Permanent, "permanent", false, "ask initiators to remember the redirect")
	c.Flags().BoolVar(&off, "off", false, "remove the redirect")
	return c
}
