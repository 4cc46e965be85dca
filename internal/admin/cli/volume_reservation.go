package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// reservationOut is the reservation of a volume in JSON. The fields are those of metav1.ReservationStatus.
type reservationOut struct {
	Volume    string            `json:"volume"`
	Type      string            `json:"type"`
	Abandoned bool              `json:"abandoned"`
	Paths     []reservedPathOut `json:"paths"`
	// PendingGateways is set only after a clear that some gateways have not confirmed.
	PendingGateways []string `json:"pending_gateways,omitempty" from:"-"`
}

type reservedPathOut struct {
	Initiator string `json:"initiator"`
	Host      string `json:"host,omitempty"`
	ISID      string `json:"isid"`
	Target    string `json:"target"`
	Gateway   string `json:"gateway"`
	Key       string `json:"key"`
	Holder    bool   `json:"holder"`
	HasAccess bool   `json:"has_access"`
	LoggedIn  bool   `json:"logged_in"`
}

// newReservationOut returns nil if r is nil.
var newReservationOut = converter[*metav1.ReservationStatus, *reservationOut]()

func (p reservedPathOut) name() string { return cmp.Or(p.Host, p.Initiator) }

func (p reservedPathOut) state() string {
	switch {
	case p.LoggedIn:
		return "logged in"
	case p.HasAccess:
		return "not logged in"
	}
	return "no access"
}

func holds(p reservedPathOut) bool { return p.Holder }

// hosts lists the hosts of the paths that include selects. It returns "" if there are none.
func (o *reservationOut) hosts(include func(reservedPathOut) bool) string {
	var names []string
	for _, p := range o.Paths {
		if include(p) {
			names = append(names, p.name())
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return format.Few(slices.Compact(names), hostsShown)
}

// writeSummary writes the reservation and the registered hosts. o may be nil.
func (o *reservationOut) writeSummary(w io.Writer) {
	if o == nil {
		return
	}
	writeField(w, "Reservation", cmp.Or(o.Type, "none"))
	if o.Type != "" {
		writeField(w, "Held by", o.hosts(holds))
	}
	if registered := o.hosts(func(p reservedPathOut) bool { return p.Key != "" }); registered != "" {
		writeField(w, "Registered", registered)
	}
}

// warnIfAbandoned warns of a reservation whose holder has no access. o may be nil.
func (inv *invocation) warnIfAbandoned(o *reservationOut) {
	if o == nil || !o.Abandoned {
		return
	}
	inv.Err.Note("Warning: volume %s is reserved by a host that no longer has access: %s. Hosts that are not registered get "+
		"RESERVATION CONFLICT. To remove the reservation and all registrations: %s",
		o.Volume, o.hosts(holds), inv.commandLine("ashlar volume reservation clear "+action.Quote(o.Volume)))
}

// checkReservation warns if hosts that have just got access to a volume will find it reserved by a former host.
func (inv *invocation) checkReservation(ctx context.Context, volume string) {
	r, _ := inv.Admin.ShowVolumeReservation(ctx, &metav1.ShowVolumeReservationRequest{Name: volume}) // the result only improves a message
	inv.warnIfAbandoned(newReservationOut(r))
}

func reservationCommand() *cobra.Command {
	return newGroup("reservation", "Show and clear the SCSI reservation of a volume", reservationShow(), reservationClear())
}

func reservationShow() *cobra.Command {
	c := newCommand("show NAME", "Show which hosts have reserved a volume or are registered", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.Admin.ShowVolumeReservation(ctx, &metav1.ShowVolumeReservationRequest{Name: args[0]})
			if err != nil {
				return err
			}
			o := newReservationOut(r)
			inv.warnIfAbandoned(o)
			return inv.Print(o, func(w io.Writer) {
				writeField(w, "Volume", o.Volume)
				o.writeSummary(w)
				if len(o.Paths) == 0 {
					return
				}
				_, _ = fmt.Fprintln(w)
				writeRow(w, "HOST", "HOST STATE", "HOLDER", "KEY", "GATEWAY", "ISID", "TARGET")
				for _, p := range o.Paths {
					holder := "-"
					if p.Holder {
						holder = "yes"
					}
					writeRow(w, p.name(), p.state(), holder, format.OrDash(p.Key), p.Gateway, cmp.Or(p.ISID, "any"), cmp.Or(p.Target, "any"))
				}
			})
		})
	c.Long = c.Short + `.

Clusters of hosts use reservations to keep other hosts from a volume. A host
registers each of its paths with a key, and can then take a persistent
reservation. The older RESERVE(6) needs no registration.

The table has a row for each path. HOST STATE says whether the host still has access
to the volume, and whether it is logged in at any gateway.`
	return c
}

func reservationClear() *cobra.Command {
	c := newCommand("clear NAME", "Remove the reservation and all registrations of a volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.Admin.ShowVolumeReservation(ctx, &metav1.ShowVolumeReservationRequest{Name: args[0]})
			if err != nil {
				return err
			}
			return inv.takeFromHosts(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) error {
				return inv.clearReservation(ctx, args[0], newReservationOut(r), confirmed)
			})
		})
	addYesFlag(c)
	c.Long = c.Short + `.

Use it when the holder is gone, and other hosts get RESERVATION CONFLICT. It needs
no host. Afterwards every host with access can write, including any that its
cluster has fenced. Registered hosts get the unit attention RESERVATIONS PREEMPTED.

If another host registers while the command runs, nothing is changed. With
-o json, the output describes what was removed.

` + hostsQuestionHelp
	c.Example = "  ashlar volume reservation clear cluster-disk-1"
	return c
}

// clearReservation clears a volume's reservation, provided that it involves only the hosts in seen.
func (inv *invocation) clearReservation(ctx context.Context, volume string, seen *reservationOut, confirmed bool) error {
	cleared := seen
	if len(seen.Paths) > 0 {
		initiators := slices.Compact(collect(seen.Paths, func(p reservedPathOut) string { return p.Initiator }))
		r, err := inv.Admin.ClearVolumeReservation(ctx, &metav1.ClearVolumeReservationRequest{
			Name: volume, ExpectedInitiators: initiators, Confirmed: &confirmed,
		})
		if err != nil {
			return err
		}
		if len(r.GetCleared().GetPaths()) > 0 { // otherwise an earlier attempt, or a host, has removed what was seen
			cleared = newReservationOut(r.GetCleared())
		}
		cleared.PendingGateways = r.GetPendingGateways()
		inv.warnPendingGateways(cleared.PendingGateways)
	}
	return inv.Print(cleared, func(w io.Writer) {
		if len(cleared.Paths) == 0 {
			_, _ = fmt.Fprintf(w, "Volume %s has no reservation and no registrations.\n", cleared.Volume)
			return
		}
		_, _ = fmt.Fprintf(w, "Cleared the reservation and registrations of volume %s. Hosts: %s\n", cleared.Volume,
			cleared.hosts(func(reservedPathOut) bool { return true }))
	})
}
