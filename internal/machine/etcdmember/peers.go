package etcdmember

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// contactMax is the time without a byte from a member after which it is searched for. etcd sends a heartbeat on
	// each of its streams every 1.7 s.
	contactMax = 3 * time.Second
	// silenceMax is the time without a byte in either direction after which a connection between members is closed.
	// etcd sets no timeout on Unix sockets.
	silenceMax = 8 * time.Second
	// redialPause delays etcd's next attempt to reach a member.
	redialPause = 250 * time.Millisecond
	// greetEvery is the interval between searches for members. If none is missing, only every calmRounds-th round asks
	// one other daemon.
	greetEvery, calmRounds = time.Second, 5
	// searchMax is the number of other addresses that one search tries.
	searchMax = 8
	// forgetAfter is how long a daemon that is not in the membership is remembered. A member that lags must be able to
	// respond to a leader that it does not know yet.
	forgetAfter = time.Minute
)

// peers connects etcd to the other members, and keeps track of their addresses. Members exchange their states on each
// connection, so one that has moved is found without a quorum.
type peers struct {
	proxy *proxy
	// state returns the state of this daemon.
	state func() *metav1.EtcdState
	// admit is Daemon.admit.
	admit func(other *metav1.EtcdState) error

	// sockets has the function that closes each member's socket. Only update and close use it.
	sockets map[string]func()

	mu struct {
		sync.Mutex
		known map[string]*peer
		// newest is the member with the highest generation that was met.
		newest *metav1.EtcdState
		// generation is the highest one in any state, whatever its phase.
		generation int64
		rotation   etcdwire.Rotation
	}
}

// peer is what is known of another member.
type peer struct {
	machineID, machine, address string
	// hint is the address at which a third member has it.
	hint string
	// mentioned is when it was last in the membership or in a state, and heard when etcd last received from it.
	mentioned, heard time.Time
	// sync is the sync time in its last state, and met is when that arrived.
	sync time.Duration
	met  time.Time
}

func newPeers(proxy *proxy, state func() *metav1.EtcdState, admit func(*metav1.EtcdState) error) *peers {
	p := &peers{proxy: proxy, state: state, admit: admit, sockets: map[string]func(){}}
	p.mu.known = map[string]*peer{}
	return p
}

// replaces reports whether the cluster of a is a later recovery than that of b.
func replaces(a, b *metav1.EtcdState) bool {
	return b.GetClusterId() != 0 && a.GetClusterId() != b.GetClusterId() && a.GetGeneration() > b.GetGeneration()
}

// mentionLocked returns the entry of a member, and fills in what it lacks.
func (p *peers) mentionLocked(m *metav1.EtcdPeer) *peer {
	k := p.mu.known[m.GetName()]
	if k == nil {
		k = &peer{}
		if etcdwire.ValidName(m.GetName()) {
			p.mu.known[m.GetName()] = k
		}
	}
	k.machineID = cmp.Or(k.machineID, m.GetMachineId())
	k.machine = cmp.Or(k.machine, m.GetMachine())
	k.address = cmp.Or(k.address, m.GetAddress())
	k.mentioned = time.Now()
	return k
}

// meet records the state that another daemon has sent. It returns an error if etcd must not be connected to that daemon.
func (p *peers) meet(other *metav1.EtcdState) (refusal error) {
	refusal = p.admit(other)
	p.note(other)
	return refusal
}

// note records the generation and the addresses in a state. Those of a refused member count too, so that it can be told why.
func (p *peers) note(other *metav1.EtcdState) {
	own := p.state()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.generation = max(p.mu.generation, other.GetGeneration())
	if other.GetPhase() == etcdwire.Member && other.GetGeneration() >= p.mu.newest.GetGeneration() {
		p.mu.newest = other
	}
	if !etcdwire.SameCluster(own, other) {
		return
	}
	for _, m := range other.GetMembers() {
		p.mentionLocked(m).hint = m.GetAddress()
	}
	self := other.GetSelf()
	k := p.mentionLocked(self)
	k.machineID = self.GetMachineId()
	k.machine = self.GetMachine()
	k.address = self.GetAddress()
	k.sync = syncTime(other)
	k.met = time.Now()
}

// syncTime returns the sync time that a member has reported recently, or 0.
func (p *peers) syncTime(name string) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if k := p.mu.known[name]; k != nil && time.Since(k.met) < slowSyncKept {
		return k.sync
	}
	return 0
}

// metWithin reports whether a state of a member has arrived within a period.
func (p *peers) metWithin(name string, period time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.mu.known[name]
	return k != nil && time.Since(k.met) < period
}

// replacedBy returns the machine of a member whose cluster has replaced that of s, or "".
func (p *peers) replacedBy(s *metav1.EtcdState) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := p.mu.newest; replaces(n, s) {
		return n.GetSelf().GetMachine()
	}
	return ""
}

// forgetNewest drops what replacedBy knows, because the daemon is about to get a new member.
func (p *peers) forgetNewest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.newest = nil
}

// generationOf returns the generation of the cluster of s. Other members know it if the state file was lost.
func (p *peers) generationOf(s *metav1.EtcdState) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.newest.GetClusterId() == s.GetClusterId() {
		return max(p.mu.newest.GetGeneration(), s.GetGeneration())
	}
	return s.GetGeneration()
}

// nextGeneration returns the generation for a recovery from s. It exceeds each one that is known. The time orders it after
// the recoveries of which no daemon that was met knows.
func (p *peers) nextGeneration(s *metav1.EtcdState) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(s.GetGeneration()+1, p.mu.generation+1, time.Now().UnixMilli())
}

// describe returns what is known of a member.
func (p *peers) describe(name string) *metav1.EtcdPeer {
	p.mu.Lock()
	defer p.mu.Unlock()
	k := cmp.Or(p.mu.known[name], &peer{})
	return &metav1.EtcdPeer{Name: name, MachineId: k.machineID, Machine: k.machine, Address: k.address}
}

// inContact reports whether etcd has recently received anything from a member.
func (p *peers) inContact(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.mu.known[name]
	return k != nil && time.Since(k.heard) < contactMax
}

// update opens a socket for each member and each daemon that was met recently, and closes the others.
func (p *peers) update(members []*metav1.EtcdPeer) error {
	wanted := map[string]bool{}
	p.mu.Lock()
	for _, m := range members {
		p.mentionLocked(m)
	}
	for name, k := range p.mu.known {
		if time.Since(k.mentioned) > forgetAfter {
			delete(p.mu.known, name)
		} else {
			wanted[name] = true
		}
	}
	p.mu.Unlock()
	for name, stop := range p.sockets {
		if !wanted[name] {
			stop()
			delete(p.sockets, name)
		}
	}
	for name := range wanted {
		if p.sockets[name] != nil {
			continue
		}
		stop, err := p.proxy.serveSocket(etcdwire.Socket(name), func(ctx context.Context, c net.Conn) { p.forward(ctx, c, name) })
		if err != nil {
			return err
		}
		p.sockets[name] = stop
	}
	return nil
}

func (p *peers) close() {
	for _, stop := range p.sockets {
		stop()
	}
}

// forward connects etcd to a member.
func (p *peers) forward(ctx context.Context, etcd net.Conn, name string) {
	dial, cancel := context.WithTimeout(ctx, etcdwire.AskMax)
	defer cancel()
	c, s, err := etcdwire.Open(dial, p.proxy.id, p.describe(name).GetAddress(), &metav1.EtcdRequest{From: p.state(), Connect: name})
	if s != nil {
		err = errors.Join(err, p.meet(s))
	}
	if err != nil {
		if c != nil {
			_ = c.Close() // nothing was sent
		}
		_ = wait.Sleep(dial, redialPause)
		return
	}
	splice(ctx, p.watch(c, name), etcd)
}

// watched is a connection to a member that expires after silenceMax.
type watched struct {
	net.Conn
	heard func()
}

func (p *peers) watch(c net.Conn, name string) net.Conn {
	_ = c.SetDeadline(time.Now().Add(silenceMax))
	return &watched{c, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if k := p.mu.known[name]; k != nil {
			k.heard = time.Now()
		}
	}}
}

// Read implements net.Conn.
func (w *watched) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if n > 0 {
		w.heard()
		_ = w.SetDeadline(time.Now().Add(silenceMax))
	}
	return n, err
}

// Write implements net.Conn.
func (w *watched) Write(b []byte) (int, error) {
	_ = w.SetDeadline(time.Now().Add(silenceMax))
	return w.Conn.Write(b)
}

// run searches for members that have moved, and for a cluster that has replaced this one, until ctx is done. It
// also notifies the members of a slow disk.
func (p *peers) run(ctx context.Context) {
	for round := 1; ctx.Err() == nil; round++ {
		_ = wait.Sleep(ctx, greetEvery)
		switch s := p.state(); {
		case !etcdwire.TakesPart(s):
		case syncTime(s) >= slowSync:
			p.greet(ctx, etcdwire.Addresses(s.GetMembers()), searchMax)
		case len(p.missing(s)) > 0:
			p.greet(ctx, nil, searchMax)
		case round%calmRounds == 0:
			p.greet(ctx, nil, 1)
		}
	}
}

// missing returns the other members that are not in contact.
func (p *peers) missing(s *metav1.EtcdState) []*metav1.EtcdPeer {
	return slices.DeleteFunc(OtherMembers(s), func(m *metav1.EtcdPeer) bool { return p.inContact(m.GetName()) })
}

// OtherMembers returns the members of a state, except for the one that reports it.
func OtherMembers(s *metav1.EtcdState) []*metav1.EtcdPeer {
	return slices.DeleteFunc(slices.Clone(s.GetMembers()), func(m *metav1.EtcdPeer) bool { return m.GetName() == s.GetSelf().GetName() })
}

// greet exchanges states with the given addresses, the missing members and n other daemons. It returns the states of
// those that respond.
func (p *peers) greet(ctx context.Context, always []string, n int) []*metav1.EtcdState {
	own := p.state()
	learned := p.proxy.id.Addresses()
	missing := p.missing(own)
	always = append(always, etcdwire.Addresses(missing)...)
	for _, m := range learned.GetMachines() {
		if slices.ContainsFunc(missing, func(peer *metav1.EtcdPeer) bool { return peer.GetMachineId() == m.GetId() }) {
			always = append(always, m.GetEtcd())
		}
	}
	others := trust.EtcdAddresses(learned)
	_, port, _ := net.SplitHostPort(own.GetSelf().GetAddress())
	for _, address := range learned.GetMetaservers() { // an administrator may have given only a metaserver's new address
		host, _, _ := net.SplitHostPort(address)
		others = append(others, net.JoinHostPort(host, port))
	}
	others = slices.DeleteFunc(others, func(a string) bool { return a == own.GetSelf().GetAddress() })
	p.mu.Lock()
	for _, m := range missing {
		if k := p.mu.known[m.GetName()]; k != nil {
			always = append(always, k.hint)
		}
	}
	addresses := p.mu.rotation.Next(always, others, n)
	p.mu.Unlock()
	states := slices.DeleteFunc(etcdwire.Ask(ctx, p.proxy.id, addresses, &metav1.EtcdRequest{From: own}), func(s *metav1.EtcdState) bool {
		return s.GetSelf().GetMachineId() == p.proxy.id.Machine().ID
	})
	for _, s := range states {
		_ = p.meet(proto.CloneOf(s)) // no connection follows
	}
	return states
}
