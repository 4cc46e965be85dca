package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Limits of the request names in a volume's record.
const (
	// recentRequestsMax bounds the requests of all nexuses together.
	recentRequestsMax = 64
	// lastRequestsMax bounds the nexuses whose last request is kept besides: as many as can be registered, and as many that
	// were.
	lastRequestsMax = 2 * reservation.RegistrationsMax
)

// appliedRequests is a part of the record of a volume's reservations.
type appliedRequests struct {
	// Recent are the requests that changed something, all answered GOOD, and the withdrawn ones, oldest first.
	// Requests with SanitizeReport are left out: there may be thousands, and their repetition changes nothing.
	Recent []string `json:"answered,omitempty"`
	// Last has the last request of each nexus, the oldest first: many other nexuses may ask before a repetition
	// comes.
	Last []lastRequest `json:"last,omitempty"`
}

// lastRequest is the last request of a nexus that changed something or was withdrawn.
type lastRequest struct {
	// By is a hash of the nexus.
	By      string `json:"by"`
	Request string `json:"request"`
}

// has tells whether a request has changed something before, or was withdrawn.
func (r *appliedRequests) has(request string) bool {
	return slices.Contains(r.Recent, request) ||
		slices.ContainsFunc(r.Last, func(l lastRequest) bool { return l.Request == request })
}

// Add adds a request of a nexus. The lists of the old record are copied, not changed.
func (r *appliedRequests) Add(by reservation.Nexus, request string) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %x %v %d %s", by.Initiator, by.ISID, by.AnyISID, by.Port, by.Target))
	last := lastRequest{By: hex.EncodeToString(sum[:8]), Request: request}
	r.Recent = append(slices.Clone(r.Recent[max(len(r.Recent)-recentRequestsMax+1, 0):]), request)
	r.Last = slices.DeleteFunc(slices.Clone(r.Last), func(l lastRequest) bool { return l.By == last.By })
	r.Last = append(r.Last[max(len(r.Last)-lastRequestsMax+1, 0):], last)
}
