package metarpc

import (
	"cmp"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sessionsMax bounds the sessions in the report of one gateway.
const sessionsMax = 4096

// sessionTable holds the iSCSI sessions that each gateway last reported in this term. The zero value is empty.
type sessionTable struct {
	// identity has the machine's clock.
	identity *trust.Identity

	mu struct {
		sync.Mutex
		reports map[uint64]sessionReport
	}
}

// sessionReport is the last report of a gateway. It is replaced, never modified.
type sessionReport struct {
	list []*metav1.Session
	at   time.Time
	// before is the list of the previous report, which is older by span.
	before []*metav1.Session
	span   time.Duration
}

// report records a gateway's report. It takes ownership of list.
func (t *sessionTable) report(gateway uint64, name string, list []*metav1.Session) error {
	if len(list) > sessionsMax {
		return apierr.New(apierr.Invalid, "the report has %d sessions, but the limit is %d", len(list), sessionsMax)
	}
	for _, s := range list {
		s.Gateway = name
	}
	slices.SortFunc(list, compareSessions)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.reports == nil {
		t.mu.reports = map[uint64]sessionReport{}
	}
	last, now := t.mu.reports[gateway], t.identity.Now()
	t.mu.reports[gateway] = sessionReport{list, now, last.list, now.Sub(last.at)}
	return nil
}

// compareSessions is the order of a report.
func compareSessions(a, b *metav1.Session) int {
	return cmp.Or(cmp.Compare(a.GetTarget(), b.GetTarget()), cmp.Compare(a.GetInitiator(), b.GetInitiator()), cmp.Compare(a.GetTsih(), b.GetTsih()))
}

func (t *sessionTable) of(gateway uint64) sessionReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.reports[gateway]
}

// list returns the sessions that match a request. A gateway that is down has none.
func (t *sessionTable) list(gateways []topology.Gateway, r *metav1.ListSessionsRequest) (out []*metav1.Session, err error) {
	known := func(g topology.Gateway) bool { return g.Name == r.GetGateway() }
	if r.GetGateway() != "" && !slices.ContainsFunc(gateways, known) {
		return nil, apierr.New(apierr.NotFound, "there is no gateway %q: see ashlar gateway list", r.GetGateway())
	}
	for _, g := range gateways {
		if !g.Up || r.GetGateway() != "" && r.GetGateway() != g.Name {
			continue
		}
		for _, s := range t.of(g.ID).list {
			if (r.GetTarget() == "" || r.GetTarget() == s.GetTarget()) && (r.GetInitiator() == "" || r.GetInitiator() == s.GetInitiator()) {
				out = append(out, s)
			}
		}
	}
	return out, nil
}
