package takeover

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Record is what the metadata has about the takeovers of a copyset. Its slice is never modified.
type Record struct {
	// Current are the replicas that have every acknowledged write, in order. It is empty while that is unknown.
	Current []layout.PeerID `json:"current,omitempty"`
	// Number is that of the last takeover. Ordered is set until its survivor, the only current replica, has applied it.
	Number  uint64 `json:"number,omitempty"`
	Ordered bool   `json:"ordered,omitempty"`
	// Token identifies the confirmation that makes two voters current. It is random and never 0, so that no earlier one counts.
	Token uint64 `json:"token"`
	// Growing is the version of a membership to which a third voter may be added. Its voters do not become current.
	Growing uint64 `json:"growing,omitempty"`
}

// Has reports whether a replica is current.
func (r Record) Has(p layout.PeerID) bool { return slices.Contains(r.Current, p) }

// Equal reports whether two records are the same.
func (r Record) Equal(o Record) bool {
	return slices.Equal(r.Current, o.Current) && r.Number == o.Number && r.Ordered == o.Ordered && r.Token == o.Token && r.Growing == o.Growing
}

// Forget returns the record after a restore of the metadata or a salvage, when any replica may be outdated.
func (r Record) Forget(token uint64) Record { return Record{Number: r.Number, Token: token} }

// Doubt returns the record after an administrator has had a replica's directory accepted although it may be stale.
func (r Record) Doubt(p layout.PeerID, token uint64) Record {
	r.Current = slices.DeleteFunc(slices.Clone(r.Current), func(q layout.PeerID) bool { return q == p })
	r.Ordered = r.Ordered && len(r.Current) > 0
	r.Token = token
	return r
}

// Believes reports whether a replica's membership may replace the stored one. One from before an ordered takeover may not.
func (r Record) Believes(report *Report) bool { return !r.Ordered || report.Takeover >= r.Number }
