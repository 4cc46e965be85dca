package life

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

const (
	// foregroundMax is how long a step waits for its I/O.
	foregroundMax = time.Second
	// bindMax limits the wait for a binding.
	bindMax = 3 * time.Second
)

// host is one of the two hosts of a volume. Only the test's goroutine changes it.
type host struct {
	name  string
	index int
	// workload runs from the first binding until the volume is deleted. It is nil otherwise.
	workload *workload
	// multipath is the initiator of a multipath host, and otherwise nil.
	multipath *testcluster.Multipath
	// requested is closed when the work of the host's last step is done.
	requested chan struct{}
	// served has the time of the host's last successful command or path check at each portal.
	served map[string]time.Time
	// bindTried is the time of the last attempt to bind the volume.
	bindTried time.Time
	// slow has the commands that have succeeded after slowAfter or more.
	slow []*operation
	access
}

func newHosts() (hosts [2]*host) {
	for index := range hosts {
		hosts[index] = &host{name: fmt.Sprint("host-", index+1), index: index, served: map[string]time.Time{}, requested: make(chan struct{})}
		hosts[index].binding = newSetting(false)
		close(hosts[index].requested)
	}
	return hosts
}

// key returns the host's reservation key.
func (h *host) key() uint64 { return uint64(h.index) + 1 }

func (v *volume) other(h *host) *host { return v.hosts[1-h.index] }

// isMultipath reports whether a host is logged in at all gateways. The others have one session at a time.
func (h *host) isMultipath() bool { return h.multipath != nil }

// gatewayOf returns the gateway that a host's next command is expected to go to.
func (l *life) gatewayOf(v *volume, h *host) *testcluster.Gateway {
	if h.isMultipath() {
		return h.multipath.Gateway()
	}
	return l.ownGateway(v, h)
}

// ownGateway returns the gateway that a host with one session uses while it works.
func (l *life) ownGateway(v *volume, h *host) *testcluster.Gateway {
	return l.cluster.Gateways[(v.pathChanges+h.index)%len(l.cluster.Gateways)]
}

// tendHosts binds the volumes that lack a binding, which a metadata restore may have lost, and keeps their hosts running.
func (l *life) tendHosts() {
	for id, v := range l.volumes {
		listed := slices.ContainsFunc(l.seen.volumes, func(listed *metav1.Volume) bool { return listed.GetId() == id })
		for _, h := range v.hosts {
			switch {
			case listed:
				l.tend(v, h)
			case v.deleted && h.workload != nil:
				h.workload.stop()
				h.workload = nil
			}
		}
	}
}

// bindingIn returns the host's binding in the listing of a volume, or nil.
func (h *host) bindingIn(listed *metav1.Volume) *metav1.Binding {
	return first(listed.GetBindings(), func(b *metav1.Binding) bool { return b.GetHost() == h.name })
}

func (l *life) tend(v *volume, h *host) {
	binding := h.bindingIn(v.listed)
	if binding == nil || !h.bound {
		h.barred = time.Now()
	}
	h.bound = binding != nil
	switch {
	case h.unbound || !isUsable(v.listed):
	case h.bound:
		l.startHost(v, h, binding)
	case !v.listed.GetReconciling() && time.Since(h.bindTried) > 2*bindMax:
		l.bind(v, h)
	}
}

// bind gives a host access to a volume, and starts the host unless it is running.
func (l *life) bind(v *volume, h *host) {
	h.unbound = false
	h.endBans(byUnbind)
	proposal := h.binding.try(true)
	binding, err := l.bindAt(l.cluster, v.name(), h.name)
	proposal(err)
	h.bindTried = time.Now()
	h.barred = time.Now()
	v.accessChanged = time.Now()
	if err != nil {
		l.note("%s cannot be bound to %s: %v", v.name(), h.name, err)
		return
	}
	h.bound = true
	l.startHost(v, h, binding)
}

func (l *life) bindAt(c *testcluster.Cluster, volume, host string) (*metav1.Binding, error) {
	ctx, cancel := l.within(bindMax)
	defer cancel()
	bound, err := c.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{
		Volume: volume, Host: host, Initiator: initiatorPrefix + host, Shared: true, Credentials: &metav1.BindingCredentials{},
	})
	if err == nil && bound.GetBinding() == nil {
		err = errors.New("an earlier revocation is pending")
	}
	return bound.GetBinding(), err
}

func loginOf(binding *metav1.Binding) initiator.Config {
	return initiator.Config{Target: binding.GetTarget(), Name: binding.GetInitiator()}
}

func (l *life) startHost(v *volume, h *host, binding *metav1.Binding) {
	if h.workload != nil {
		return
	}
	h.workload = &workload{
		volume: v, host: h, journal: &l.journal,
		blocks: orderedBlocks(h.index, blocksIn(v.listed.GetSize()), blocksIn(uint64(v.listed.GetChunkSize()))),
	}
	h.requested = make(chan struct{})
	close(h.requested)
	if l.multipath && h.index == 0 {
		h.multipath = l.cluster.NewMultipath(loginOf(binding))
		h.workload.iscsi = h.multipath
	} else {
		h.workload.single = l.cluster.NewHost(loginOf(binding))
		h.workload.single.Use(l.ownGateway(v, h))
		h.workload.iscsi = h.workload.single
	}
	h.workload.start()
	l.script.TB().Cleanup(h.workload.stop)
}

// steerHosts sends each host with one session back to its own gateway once that works. A multipath host does that itself.
func (l *life) steerHosts() {
	for _, v := range l.volumes {
		for _, h := range v.hosts {
			switch gateway := l.ownGateway(v, h); {
			case h.workload == nil:
			case h.isMultipath():
				l.notePaths(h)
			case l.hadTrouble(gateway.Daemon):
				h.workload.gateway.Store(nil)
			default:
				h.workload.gateway.Store(gateway)
			}
		}
	}
}

// notePaths notes the gateways at which a multipath host is logged in while there is a metaserver.
func (l *life) notePaths(h *host) {
	for _, g := range l.cluster.Gateways {
		if !l.unmanaged.lasts && h.multipath.HasPath(g) {
			h.served[g.Address] = time.Now()
		}
	}
}

// hurry makes the hosts of the volumes that a command names write quickly for a moment, so that it meets their writes.
func (l *life) hurry(line string) {
	words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == ',' })
	for _, v := range l.volumes {
		for _, h := range v.hosts {
			if h.workload != nil && slices.Contains(words, v.name()) {
				h.workload.hurry()
			}
		}
	}
}

func (h *host) isIdle() bool { return h.workload != nil && isClosed(h.requested) }

// request gives an idle host some work.
func (h *host) request(work func(context.Context, *workload)) {
	w := h.workload
	done := make(chan struct{})
	h.requested = done
	w.requests <- func(ctx context.Context) {
		defer close(done)
		work(ctx, w)
	}
}

// begin gives an idle host an operation.
func (h *host) begin(o *operation) *operation {
	h.request(func(ctx context.Context, w *workload) { w.perform(ctx, o) })
	return o
}

// endsWithin waits for a channel to be closed, and reports whether that has happened in time.
func endsWithin(limit time.Duration, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// nextHost returns the hosts of a volume in turn, but none that is fenced. If both are unbound, it binds one.
func (l *life) nextHost(v *volume) *host {
	v.turns++
	h := v.hosts[v.turns%2]
	if h.isFenced() && !v.other(h).isFenced() {
		h = v.other(h)
	}
	if h.unbound || !h.bound {
		l.bind(v, h)
	}
	return h
}

func (l *life) newIO(kind string, first, count int) *operation {
	if kind == opWrite {
		return l.journal.newWrite(first, count)
	}
	return newOperation(kind, first, count)
}

func (l *life) ioStep(c *transcript.Call) {
	v := l.named(c.Args[1])
	if v.listed == nil {
		l.note("skipped: there is no such volume")
		return
	}
	if c.Args[0] == "path" {
		v.pathChanges++
		return
	}
	h := l.nextHost(v)
	switch {
	case !h.isIdle():
		l.note("skipped: %s is not bound, or still busy", h.name)
	case c.Args[0] == "burst":
		l.burst(v, h, number(c.Args[2]), number(c.Args[3]))
	case c.Args[0] == "fill":
		l.fill(v, h)
	default:
		o := h.begin(l.newIO(c.Args[0], number(c.Args[2]), number(c.Args[3])))
		l.note("%s: %v", h.name, o.written)
		endsWithin(foregroundMax, h.requested)
	}
}

// lockStep returns while the host's COMPARE AND WRITE is in flight, if that takes time.
func (l *life) lockStep(c *transcript.Call) {
	h := l.named(c.Args[0]).host(c.Args[1])
	if !h.isIdle() {
		l.note("skipped: %s is not bound, or still busy", h.name)
		return
	}
	sending := make(chan struct{})
	h.request(func(ctx context.Context, w *workload) { w.seizeLock(ctx, func() { close(sending) }) })
	endsWithin(foregroundMax, sending)
}

// host returns the host with a name such as host-1.
func (v *volume) host(name string) *host { return v.hosts[number(strings.TrimPrefix(name, "host-"))-1] }

// burst runs random operations back to back. It ends early with one that continues in the background.
func (l *life) burst(v *volume, h *host, seed, operations int) {
	rnd := rand.New(rand.NewPCG(uint64(seed), 0))
	blocks := min(blocksIn(v.listed.GetSize()), smallBlocksMax)
	kinds := []string{opWrite, opWrite, opWrite, opRead, opRead, opUnmap}
	for range operations {
		count := 1 + rnd.IntN(min(20, blocks))
		h.begin(l.newIO(kinds[rnd.IntN(len(kinds))], rnd.IntN(blocks-count+1), count))
		if !endsWithin(foregroundMax, h.requested) {
			return
		}
	}
}

// awaitIdle looks at the cluster until the work of a host's last step is done. Its patience limits the wait.
func (l *life) awaitIdle(h *host) {
	for h.workload != nil && !endsWithin(lookEvery, h.requested) {
		l.look()
	}
	l.recordIO()
}

// complete runs an operation to its end.
func (l *life) complete(h *host, o *operation) error {
	l.awaitIdle(h)
	if h.workload == nil {
		return fmt.Errorf("%s is not bound", h.name)
	}
	h.begin(o)
	l.awaitIdle(h)
	if !isClosed(o.done) {
		return errors.New("the volume has been deleted")
	}
	return o.err
}
