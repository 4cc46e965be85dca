package etcdmembers

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// roundEvery is the pause between two rounds, and busyEvery the pause while the membership is changing.
	roundEvery, busyEvery = time.Second, 250 * time.Millisecond
	// callMax bounds a change of the membership. The next round sees whether it took effect.
	callMax = 5 * time.Second
	// listMax bounds the read of the membership, which waits for etcd's syncs.
	listMax = 20 * time.Second
	// blindRounds is the number of rounds without a View after which the reason is logged.
	blindRounds = 3
	// sparesMax is the number of daemons without a member that one round asks.
	sparesMax = 8
	// viewMax is the age up to which a View is used to allow the removal of a machine, and viewWait how long a removal
	// waits for such a View.
	viewMax, viewWait = 3 * time.Second, 10 * time.Second
)

// Options are the dependencies of a Controller.
type Options struct {
	Etcd     *etcdclient.Client
	Identity *trust.Identity
	// Machines returns the registered machines, oldest first. Removed reports whether a machine was removed.
	Machines func() []Machine
	Removed  func(machine string) bool
	// Valid reports whether the term still lasts, and has the metadata of this machine's cluster.
	Valid func() bool
	// Level is the cluster's feature level.
	Level level.Level
	Log   *zap.Logger
}

// Controller manages the built-in etcd for one term. With any other etcd it does nothing. A nil Controller has no
// members.
type Controller struct {
	o    Options
	last atomic.Pointer[datedView]

	// Owned by Run.
	observer observer
	rotation etcdwire.Rotation
	// idle has the last state of each idle daemon, by address, because a round asks only some of them.
	idle map[string]*metav1.EtcdState
	// durable is the last membership that is known to survive a power cut.
	durable []*metav1.EtcdPeer
	// failing is the step that failed last.
	failing Step
	// blind counts the consecutive rounds without a View.
	blind int
}

type datedView struct {
	*View
	at time.Time
}

// New returns a Controller that does nothing until Run is called.
func New(o Options) *Controller { return &Controller{o: o} }

// Run manages the members until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	for {
		pause := roundEvery
		if c.o.Etcd.Builtin() && c.round(ctx) {
			pause = busyEvery
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// round observes etcd and executes at most one step. It reports whether the membership is changing.
func (c *Controller) round(ctx context.Context) (busy bool) {
	o, err := c.observe(ctx)
	if err == nil && !c.isDurable(o.members) {
		err = c.makeDurable(ctx, o.members)
		if err == nil {
			return true // the write may have been slow, so the next round observes again
		}
	}
	if err != nil {
		c.blind++
		if c.blind == blindRounds && ctx.Err() == nil {
			c.o.Log.Warn("cannot manage the members of etcd", zap.Error(err))
		}
		return false
	}
	c.blind = 0
	v := c.observer.view(o)
	c.last.Store(&datedView{v, time.Now()})
	if !c.o.Valid() {
		return false
	}
	requests := o.requests(v)
	var wg sync.WaitGroup
	for address, q := range requests {
		delete(c.idle, address)
		wg.Go(func() { etcdwire.Ask(ctx, c.o.Identity, []string{address}, q) }) // the next round sees the result
	}
	defer wg.Wait()
	step := Decide(v)
	if step.Action == Wait {
		return len(requests) > 0
	}
	fields := []zap.Field{zap.Stringer("step", step.Action), zap.String("member", step.Name), zap.String("machine", o.machineOf(v, step.Name))}
	switch err := c.execute(ctx, v, step); {
	case err == nil:
		c.o.Log.Info("changed the members of etcd", fields...)
	case step != c.failing:
		c.failing = step
		c.o.Log.Info("cannot change the members of etcd yet", append(fields, zap.Error(err))...)
	default:
		return false
	}
	return true
}

// machineOf returns the name of the machine of a member or spare.
func (o *observation) machineOf(v *View, name string) string {
	if i := slices.IndexFunc(v.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return v.Members[i].MachineName
	}
	return o.own(name).GetSelf().GetMachine()
}

func (c *Controller) observe(ctx context.Context) (*observation, error) {
	o := &observation{machines: c.o.Machines(), removed: c.o.Removed, local: c.o.Identity.Machine().ID}
	o.states = c.ask(ctx, o.machines)
	ctx, cancel := context.WithTimeout(ctx, listMax)
	defer cancel()
	list, err := etcdclient.Read(ctx, c.o.Etcd, func(ctx context.Context, e *clientv3.Client) (*clientv3.MemberListResponse, error) {
		return e.MemberList(ctx) // linearizable
	})
	if err != nil {
		return nil, err
	}
	o.now = time.Now()
	o.cluster = list.Header.GetClusterId()
	for _, m := range list.Members {
		name := etcdwire.NameOf(m.GetPeerURLs())
		if name == "" {
			return nil, errors.New("etcd has a member that ashlar did not add")
		}
		o.members = append(o.members, &metav1.EtcdPeer{Name: name, Id: m.GetID(), Learner: m.GetIsLearner()})
	}
	if o.leader() == nil {
		return nil, errors.New("the leader does not respond")
	}
	return o, nil
}

// ask returns the states of the members' daemons, and of the other daemons that are offered.
func (c *Controller) ask(ctx context.Context, machines []Machine) []*metav1.EtcdState {
	always := etcdwire.Addresses(c.o.Etcd.Members())
	members := map[string]bool{}
	for _, m := range c.Members() {
		always = append(always, m.Address)
		members[m.Machine] = true
	}
	var others []string
	for _, m := range machines {
		if members[m.ID] {
			always = append(always, m.Offer)
		} else if m.Offer != "" {
			others = append(others, m.Offer)
		}
	}
	asked := c.rotation.Next(always, others, sparesMax)
	states := etcdwire.Ask(ctx, c.o.Identity, asked, &metav1.EtcdRequest{RequireContacts: c.o.Level >= level.EtcdContacts})
	for _, address := range others {
		if s := c.idle[address]; s != nil && !slices.Contains(asked, address) {
			states = append(states, s)
		}
	}
	c.idle = map[string]*metav1.EtcdState{}
	for _, s := range states {
		if s.GetPhase() == etcdwire.Idle {
			c.idle[s.GetSelf().GetAddress()] = s
		}
	}
	return states
}

// execute sends a step to the leader, once.
func (c *Controller) execute(ctx context.Context, v *View, s Step) (err error) {
	var leader *clientv3.Client
	var id uint64
	for _, m := range v.Members {
		if m.Leader {
			leader = c.o.Etcd.At(m.Address)
		}
		if m.Name == s.Name {
			id = m.ID
		}
	}
	if leader == nil {
		return errors.New("this metaserver is not connected to the leader yet")
	}
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	if !c.o.Valid() { // after the deadline is set, so that a process that was stopped sends nothing
		return errors.New("the term has ended")
	}
	switch s.Action {
	case Add:
		_, err = leader.MemberAddAsLearner(ctx, []string{etcdwire.PeerURL(s.Name)})
	case Promote:
		_, err = leader.MemberPromote(ctx, id)
	case Lead:
		_, err = leader.MoveLeader(ctx, id)
	case Remove:
		_, err = leader.MemberRemove(ctx, id)
	case Wait:
	}
	return err
}

// Members returns the members as the last round saw them. The caller must not modify them.
func (c *Controller) Members() []Member {
	if v := c.View(); v != nil {
		return v.Members
	}
	return nil
}

// View returns the last View, or nil if there is none. The caller must not modify it.
func (c *Controller) View() *View {
	if c == nil || c.last.Load() == nil {
		return nil
	}
	return c.last.Load().View
}

// Has reports whether etcd may still rely on a machine, which must then neither stop nor lose its certificate.
func (c *Controller) Has(machine string) bool {
	if c == nil {
		return false
	}
	if c.View() == nil {
		return c.o.Etcd.Builtin()
	}
	return slices.ContainsFunc(c.Members(), func(m Member) bool { return m.Machine == machine })
}

// Known reports whether Has can tell the machines apart yet.
func (c *Controller) Known() bool { return c == nil || c.View() != nil || !c.o.Etcd.Builtin() }

// awaitsSuccessor reports whether a machine is needed only until a new learner has caught up.
func (v *View) awaitsSuccessor(machine string) bool {
	needed, down := v.Needed(machine)
	return needed && len(down) == 0 &&
		slices.ContainsFunc(v.Members, func(m Member) bool { return m.Machine != machine && m.Learner && m.Responds && !m.Gone })
}

// CheckRemoval returns an error if etcd cannot do without a machine.
func (c *Controller) CheckRemoval(ctx context.Context, machine, name string) error {
	if c == nil || !c.o.Etcd.Builtin() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, viewWait)
	defer cancel()
	v := c.last.Load()
	for ; v == nil || time.Since(v.at) > viewMax || v.awaitsSuccessor(machine); v = c.last.Load() {
		if wait.Sleep(ctx, busyEvery) != nil {
			if v != nil && v.awaitsSuccessor(machine) {
				return apierr.New(apierr.Precondition, "the etcd member that would take over from %s has not caught up yet: retry in a moment", name)
			}
			return apierr.New(apierr.Precondition, "the state of etcd's members is not known: see ashlar cluster status, and retry")
		}
	}
	needed, down := v.Needed(machine)
	var names []string
	for _, m := range down {
		names = append(names, m.MachineName)
	}
	switch {
	case !needed:
		return nil
	case len(down) > 0:
		return apierr.New(apierr.Precondition, "etcd would have no quorum without %s, because its member on %s is down: "+
			"start that machine, or remove it first", name, strings.Join(names, ", "))
	}
	return apierr.New(apierr.Precondition, "no other machine could take over etcd from %s: first start or add a machine with the role metaserver "+
		"(ashlar machine token)", name)
}
