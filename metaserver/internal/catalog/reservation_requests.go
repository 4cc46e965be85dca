package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Limits on the request ids in a volume's reservation record.
const (
	// recentRequestsMax bounds the requests of all nexuses together.
	recentRequestsMax = 64
	// lastRequestsMax bounds the nexuses whose last request is also kept: as many as can be registered, plus as many
	// former ones.
	lastRequestsMax = 2 * reservation.RegistrationsMax
)

// appliedRequests is the part of a reservation record that detects retries.
type appliedRequests struct {
	// Recent holds the requests that changed something (all returned GOOD) or were withdrawn, oldest first.
	Recent []string `json:"answered,omitempty"`
	// Last holds the last request of each nexus, oldest first, because many other nexuses may send requests before a
	// retry arrives.
	Last []lastRequest `json:"last,omitempty"`
}

// lastRequest is the last request of a nexus that changed something or was withdrawn.
type lastRequest struct {
	// By is a hash of the nexus.
	By      string `json:"by"`
	Request string `json:"request"`
}

// has reports whether a request has already changed something or was withdrawn.
func (r *appliedRequests) has(request string) bool {
	return slices.Contains(r.Recent, request) ||
		slices.ContainsFunc(r.Last, func(l lastRequest) bool { return l.Request == request })
}

// Add records a request from a nexus. It copies the lists of the old record instead of modifying them.
func (r *appliedRequests) Add(by reservation.Nexus, request string) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %x %v %d %s", by.Initiator, by.ISID, by.AnyISID, by.Port, by.Target))
	last := lastRequest{By: hex.EncodeToString(sum[:8]), Request: request}
	r.Recent = append(slices.Clone(r.Recent[max(len(r.Recent)-recentRequestsMax+1, 0):]), request)
	r.Last = slices.DeleteFunc(slices.Clone(r.Last), func(l lastRequest) bool { return l.By == last.By })
	r.Last = append(r.Last[max(len(r.Last)-lastRequestsMax+1, 0):], last)
}
