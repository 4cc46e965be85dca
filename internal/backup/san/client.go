package san

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// Client is one worker's access to other SANs. It holds nothing that needs closing, apart from its open sources.
type Client struct {
	worker string

	mu     sync.Mutex
	pools  map[endpoint]*pool
	claims map[claim]bool
}

// NewClient returns the client of the worker with the given name. All workers use one initiator name, so the names of the
// workers keep their logins apart.
func NewClient(worker string) *Client {
	return &Client{worker: worker, pools: map[endpoint]*pool{}, claims: map[claim]bool{}}
}

// endpoint has all that a login needs but the ISID.
type endpoint struct {
	portal, target, initiator string // target is empty for a discovery
	user, secret              string
	targetUser, targetSecret  string
}

func newEndpoint(u sanurl.URL, a *metav1.SanAccess) endpoint {
	l := a.GetLogin()
	return endpoint{
		portal: u.Portal, target: u.Target, initiator: a.GetInitiator(),
		user: l.GetUser(), secret: l.GetSecret(), targetUser: l.GetTargetUser(), targetSecret: l.GetTargetSecret(),
	}
}

// claim is the right to a series of ISIDs at a target. A second login with the same ISID would end the first, even through
// another portal. A SAN ties registrations to ISIDs and has room for few, so the lowest free series is used again.
type claim struct {
	target  string
	service bool // for a call of the service, not for a pool
	series  int
}

func (c *Client) claimLocked(target string, service bool) claim {
	free := claim{target: strings.ToLower(target), service: service}
	for c.claims[free] {
		free.series++
	}
	c.claims[free] = true
	return free
}

// isid returns the nth ISID of a claim, in the random format (RFC 7143 section 11.12.5).
func (c *Client) isid(of claim, n int) [6]byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%t %d %s", of.service, of.series, c.worker))
	return [6]byte{0x80, sum[0], sum[1], sum[2], sum[3], byte(n)}
}
