package etcdclient

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdcontacts"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// followEvery is the pause between two surveys of the built-in etcd.
	followEvery = time.Second
	// probeRounds is the number of rounds between two checks whether an "ashlar etcd" has become managed.
	probeRounds = 3
	// searchMax is the number of other daemons that a survey asks while it knows no leader.
	searchMax = 16
	// leaderWait is how long members may take to start and to elect a leader before that is a problem.
	leaderWait = 8 * time.Second
)

// builtin is the result of a survey of the built-in etcd. It is never modified.
type builtin struct {
	// best is the last known state of the member that knew most, or nil.
	best *metav1.EtcdState
	// leaderless is when the surveys stopped finding a leader. It is zero if there is one.
	leaderless time.Time
	problem    error
}

// Builtin reports whether the Client is connected to the built-in etcd, whose members the cluster manages.
func (m *Client) Builtin() bool {
	return m.builtin.Load() != nil || m.o.Builtin && m.o.Identity.Certified()
}

// Members returns the last known members of the built-in etcd. The caller must not modify them.
func (m *Client) Members() []*metav1.EtcdPeer {
	if b := m.builtin.Load(); b != nil {
		return b.best.GetMembers()
	}
	return nil
}

// At returns the client of the voter at an address, or nil.
func (m *Client) At(address string) *clientv3.Client {
	all := m.members.Load()
	if i := slices.Index(all.endpoints, address); i >= 0 {
		return all.clients[i]
	}
	return nil
}

// Follow sends the calls to the current voters of the built-in etcd, until ctx is done. It does nothing unless
// Options.Builtin is set or an endpoint is a managed daemon, so an external etcd is never replaced.
func (m *Client) Follow(ctx context.Context) {
	var rotation etcdwire.Rotation
	for round := 0; ; round++ {
		if m.o.Identity.Certified() && (m.Builtin() || round%probeRounds == 0 && m.probe(ctx)) {
			m.survey(ctx, &rotation)
		}
		if wait.Sleep(ctx, followEvery) != nil {
			return
		}
	}
}

// probe reports whether a configured endpoint is a managed daemon. It asks only those that have presented a certificate
// of this cluster.
func (m *Client) probe(ctx context.Context) bool {
	ours := slices.DeleteFunc(slices.Clone(m.o.Endpoints), func(e string) bool {
		id, ok := m.machines.Load(e)
		return !ok || id == ""
	})
	return len(etcdwire.Ask(ctx, m.o.Identity, ours, &metav1.EtcdRequest{})) > 0
}

func (m *Client) survey(ctx context.Context, rotation *etcdwire.Rotation) {
	b := builtin{leaderless: time.Now()}
	if last := m.builtin.Load(); last != nil {
		b = *last
	}
	search := 0
	if !b.leaderless.IsZero() {
		search = searchMax
	}
	always := append(etcdwire.Addresses(b.best.GetMembers()), m.o.Endpoints...)
	addresses := rotation.Next(always, trust.EtcdAddresses(m.o.Identity.Addresses()), search)
	states := etcdwire.Ask(ctx, m.o.Identity, addresses, &metav1.EtcdRequest{})
	if ctx.Err() != nil {
		return
	}
	if best := etcdwire.Newest(states); len(best.GetMembers()) > 0 {
		b.best = best
	}
	led := slices.ContainsFunc(states, func(s *metav1.EtcdState) bool { return s.GetLeader() != 0 && s.GetClusterId() == b.best.GetClusterId() })
	if led {
		b.leaderless = time.Time{}
		b.problem = nil
	} else {
		b.leaderless = cmp.Or(b.leaderless, time.Now())
		b.problem = noQuorum(b.best, states, time.Since(b.leaderless) > leaderWait)
	}
	if last := m.builtin.Swap(&b); b.problem != nil && (last == nil || last.problem == nil || last.problem.Error() != b.problem.Error()) {
		m.o.Log.Error("cannot use etcd", zap.Error(b.problem))
	}
	m.use(voterAddresses(b.best, states))
}

// voterAddresses returns the addresses of the voters, except where another daemon has responded in their place.
func voterAddresses(best *metav1.EtcdState, states []*metav1.EtcdState) (out []string) {
	for _, v := range etcdwire.Voters(best.GetMembers()) {
		taken := slices.ContainsFunc(states, func(s *metav1.EtcdState) bool { return s.GetSelf().GetAddress() == v.GetAddress() })
		if s := etcdwire.Running(states, v.GetName()); s != nil {
			out = append(out, s.GetSelf().GetAddress())
		} else if !taken && v.GetAddress() != "" {
			out = append(out, v.GetAddress())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// use replaces the endpoints, unless there are none. Calls stay with the current member if it remains.
func (m *Client) use(endpoints []string) {
	old := m.members.Load()
	next := &members{endpoints: endpoints}
	if len(endpoints) == 0 || slices.Equal(old.endpoints, endpoints) {
		return
	}
	for _, e := range endpoints {
		c := m.At(e)
		if c == nil {
			var err error
			if c, err = m.connect(&m.o, e); err != nil {
				m.o.Log.Warn("cannot use an etcd member", zap.String("address", e), zap.Error(err))
				closeOthers(next.clients, old.clients)
				return
			}
		}
		next.clients = append(next.clients, c)
	}
	current := m.Current()
	m.members.Store(next)
	m.turn.Store(uint64(max(slices.Index(next.clients, current), 0)))
	m.whole.SetEndpoints(endpoints...)
	closeOthers(old.clients, next.clients)
	m.o.Log.Info("etcd has other voters", zap.Strings("addresses", endpoints))
}

// closeOthers closes the clients that are not in keep. Their calls end with a transient error.
func closeOthers(clients, keep []*clientv3.Client) {
	for _, c := range clients {
		if !slices.Contains(keep, c) {
			_ = c.Close() // nothing is lost
		}
	}
}

// QuorumError says that the built-in etcd has no leader.
type QuorumError struct {
	// Missing are the machines of the voters that do not respond, and Needed is how many of them a quorum needs.
	Missing []string
	Needed  int
	// Survivor is the machine of the responding member that knows most, or empty if none responds.
	Survivor string
	// Restored are the machines whose members were restored to an earlier state. Diverged are those whose members have another
	// history than that of Survivor. Both respond, and are not in Missing, but count for no quorum.
	Restored, Diverged []string

	text string
}

func (e *QuorumError) Error() string { return e.text }

// noQuorum returns a *QuorumError that says which machines etcd needs. best may be nil. Unless the lack of a
// leader is lasting, it returns nil for a state that is normal during a start or an election.
func noQuorum(best *metav1.EtcdState, states []*metav1.EtcdState, lasting bool) error {
	usable, excluded := etcdcontacts.Usable(states)
	survivor := etcdwire.Newest(usable)
	voters := etcdwire.Voters(best.GetMembers())
	missing := slices.DeleteFunc(slices.Clone(voters), func(m *metav1.EtcdPeer) bool { return etcdwire.Running(usable, m.GetName()) != nil })
	needed := len(voters)/2 + 1 - (len(voters) - len(missing))
	if !lasting && (survivor == nil || needed <= 0 || len(voters) == 0) {
		return nil
	}

	excluded.Restored, excluded.Diverged = etcdwire.Voters(excluded.Restored), etcdwire.Voters(excluded.Diverged) // a learner is no cause
	missing = slices.DeleteFunc(missing, func(m *metav1.EtcdPeer) bool { return excluded.Has(m.GetName()) })
	e := &QuorumError{
		Missing: machineNames(missing), Needed: needed,
		Restored: machineNames(excluded.Restored), Diverged: machineNames(excluded.Diverged),
	}
	if survivor == nil || len(voters) == 0 {
		where := "the machines that have one"
		if len(best.GetMembers()) > 0 {
			where = etcdwire.Machines(best.GetMembers())
		}
		e.text = "no etcd member responds: start " + where + ", or check the network"
		return e
	}
	e.Survivor = survivor.GetSelf().GetMachine()
	switch {
	case needed <= 0:
		e.text = "etcd has no leader, although enough of its members are running (" + etcdwire.Machines(voters) +
			"): check that these machines can reach each other's etcd port, and the log of etcd on each"
	case len(e.Diverged) > 0:
		e.text = "etcd has no quorum: its members on " + etcdwire.Machines(excluded.Diverged) + " and " + e.Survivor +
			" have different histories, because a member was restored to an earlier state: see ashlar status"
	case len(e.Restored) > 0:
		e.text = "etcd has no quorum: its member on " + etcdwire.Machines(excluded.Restored) + " was restored to an earlier state: see ashlar status"
	case needed < len(missing):
		e.text = fmt.Sprintf("etcd has no quorum: bring back at least %d of the machines %s", needed, etcdwire.Machines(missing))
	default:
		e.text = "etcd has no quorum: bring back " + etcdwire.Machines(missing)
	}
	return e
}

func machineNames(members []*metav1.EtcdPeer) (names []string) {
	for _, m := range members {
		names = append(names, m.GetMachine())
	}
	return names
}
