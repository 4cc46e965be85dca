package cli

import (
	"cmp"
	"io"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// refusedNotesMax bounds the refused logins that a list of sessions mentions.
const refusedNotesMax = 5

// refusedLoginOut is a refused login in JSON. See metav1.RefusedLogin for the fields.
type refusedLoginOut struct {
	Initiator   string `json:"initiator"`
	Target      string `json:"target"`
	Gateway     string `json:"gateway"`
	Address     string `json:"address"`
	Reason      string `json:"reason"`
	Detail      string `json:"detail"`
	Count       uint64 `json:"count"`
	FirstUnixMs int64  `json:"first_unix_ms"`
	LastUnixMs  int64  `json:"last_unix_ms"`
	HasAccess   bool   `json:"has_access"`
}

var newRefusedLoginsOut = converter[[]*metav1.RefusedLogin, []refusedLoginOut]()

func writeRefusedLogins(w io.Writer, all []refusedLoginOut) {
	writeRow(w, "GATEWAY", "INITIATOR", "FROM", "TARGET", "COUNT", "LAST", "REASON", "DETAIL")
	for _, l := range all {
		writeRow(w, l.Gateway, format.OrDash(l.Initiator), l.Address, format.OrDash(l.Target), l.Count, format.Age(l.LastUnixMs), l.Reason, l.Detail)
	}
}

// noteRefusedLogins reports the first refused logins.
func (inv *invocation) noteRefusedLogins(all []*metav1.RefusedLogin) {
	all = slices.DeleteFunc(slices.Clone(all), func(l *metav1.RefusedLogin) bool { return l.GetReason() == apistate.RefusedDiscoveryOnly })
	for _, l := range all[:min(len(all), refusedNotesMax)] {
		logins := "logins"
		if l.GetCount() == 1 {
			logins = "login"
		}
		inv.Err.Note("Gateway %s has refused %d %s of %s to %s: %s.", l.GetGateway(), l.GetCount(), logins,
			cmp.Or(l.GetInitiator(), l.GetAddress()), cmp.Or(l.GetTarget(), "discovery"), l.GetDetail())
	}
	if len(all) > refusedNotesMax {
		inv.Err.Note("More logins were refused: see ashlar session list --refused.")
	}
}
