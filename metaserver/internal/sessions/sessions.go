// Package sessions keeps the iSCSI sessions that gateways have reported in one term. They are for people to read. One refusal
// depends on them: that of a rollback while hosts are logged in.
package sessions

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// reportMax bounds the sessions in the report of one gateway.
	reportMax = 4096
	// freshMax bounds the wait for new reports. Gateways send one within a second after a login or logout.
	freshMax = 1500 * time.Millisecond
	// freshPoll is how often that wait looks.
	freshPoll = 10 * time.Millisecond
	// namedMax bounds the hosts that a refusal names.
	namedMax = 3
)

// Table has the last report of each gateway. Its zero value has none.
type Table struct {
	mu struct {
		sync.Mutex
		reports map[uint64]report
	}
}

// report is replaced whole.
type report struct {
	list []*metav1.Session
	at   time.Time
}

// Set takes the report of a gateway, and keeps the list.
func (t *Table) Set(gateway uint64, name string, list []*metav1.Session) error {
	if len(list) > reportMax {
		return refuse.As(refuse.Invalid, "%d sessions, the limit is %d", len(list), reportMax)
	}
	for _, s := range list {
		s.Gateway = name
	}
	slices.SortFunc(list, func(a, b *metav1.Session) int {
		return cmp.Or(cmp.Compare(a.GetTarget(), b.GetTarget()), cmp.Compare(a.GetInitiator(), b.GetInitiator()), cmp.Compare(a.GetTsih(), b.GetTsih()))
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.reports == nil {
		t.mu.reports = map[uint64]report{}
	}
	t.mu.reports[gateway] = report{list, time.Now()}
	return nil
}

func (t *Table) of(gateway uint64) report {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.reports[gateway]
}

// List returns the sessions that a request asks for. A gateway that is down has none: its initiators use other paths.
func (t *Table) List(gateways []topology.Gateway, r *metav1.ListSessionsRequest) (out []*metav1.Session, err error) {
	known := func(g topology.Gateway) bool { return g.Name == r.GetGateway() }
	if r.GetGateway() != "" && !slices.ContainsFunc(gateways, known) {
		return nil, refuse.As(refuse.NotFound, "there is no gateway %q: see ashlar gateway list", r.GetGateway())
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

// Unused refuses the rollback of a volume while a host is logged in to a target with one of its LUNs ("IQN/LUN"). It waits
// a short while for new reports. So a host that has just logged in or out counts as such.
func (t *Table) Unused(ctx context.Context, gateways []topology.Gateway, volume string, luns []string) error {
	defer awaited.On(ctx, func(context.Context) string { return "the gateways of the volume's hosts" })()
	var hosts []string
	began := time.Now()
	for _, g := range gateways {
		if !g.MayServe || len(luns) == 0 {
			continue
		}
		for ctx.Err() == nil && !t.of(g.ID).at.After(began) && time.Since(began) < freshMax {
			time.Sleep(freshPoll)
		}
		r := t.of(g.ID)
		if r.at.IsZero() {
			return refuse.As(refuse.State, "gateway %s has not told yet which hosts are logged in: try again in a moment", g.Name)
		}
		for _, s := range r.list {
			if slices.ContainsFunc(luns, func(l string) bool { return strings.HasPrefix(l, s.GetTarget()+"/") }) {
				hosts = append(hosts, s.GetInitiator())
			}
		}
	}
	slices.Sort(hosts)
	if hosts = slices.Compact(hosts); len(hosts) == 0 {
		return ctx.Err()
	}
	if len(hosts) > namedMax {
		hosts = append(hosts[:namedMax], "more")
	}
	return refuse.As(refuse.State, "hosts are logged in to volume %q: %s. Their caches would damage the old content. Log them out, or unmount "+
		"the volume on each of them and give --attached", volume, strings.Join(hosts, ", "))
}
