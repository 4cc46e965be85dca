//go:build e2e

package faults

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// boundHosts binds hosts to one volume, and logs them in.
type boundHosts struct {
	staleHost
	api    metav1.AdminClient
	volume string
}

func adminAPI(t *testing.T, cl *cluster.Cluster) metav1.AdminClient {
	t.Helper()
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	e2e.Must(t, err)
	t.Cleanup(func() { _ = meta.Close() })
	return meta.Admin()
}

func newBoundHosts(t *testing.T, cl *cluster.Cluster, volume string) boundHosts {
	t.Helper()
	e2e.Admin(t, cl, "volume", "create", volume, "--size", "64MiB")
	return boundHosts{staleHost{t: t, cl: cl}, adminAPI(t, cl), volume}
}

func (b boundHosts) bind(host string) *metav1.BindVolumeReply {
	b.t.Helper()
	r, err := b.api.BindVolume(b.t.Context(), &metav1.BindVolumeRequest{Volume: b.volume, Host: host})
	e2e.Must(b.t, err)
	return r
}

func (b boundHosts) unbind(host string) {
	b.t.Helper()
	_, err := b.api.UnbindVolume(b.t.Context(), &metav1.UnbindVolumeRequest{Volume: b.volume, Host: host, Confirmed: new(true)})
	e2e.Must(b.t, err)
}

func (b boundHosts) dial(r *metav1.BindVolumeReply, portal int, isid byte) (*wire.Host, error) {
	return wire.Open(b.t.Context(), b.cl.Portals[portal], wire.Login{
		Initiator: r.GetBinding().GetInitiator(), Target: r.GetBinding().GetTarget(), ISID: [6]byte{0x80, 1, 2, 3, 0, isid},
		User: r.GetCredentials().GetChapUser(), Secret: r.GetCredentials().GetChapSecret(),
	})
}

func (b boundHosts) connect(r *metav1.BindVolumeReply, portal int, isid byte) *wire.Host {
	b.t.Helper()
	h := awaitLogin(b.t, func() (*wire.Host, error) { return b.dial(r, portal, isid) })
	h.Timeout = e2e.ToolMax
	h.Multipath = true
	e2e.Must(b.t, h.Ready())
	return h
}

// signal sends a signal to a daemon. A stopped daemon continues at the end of the test.
func (b boundHosts) signal(role string, sig syscall.Signal) {
	b.t.Helper()
	e2e.Must(b.t, b.cl.Signal(role, sig))
	b.t.Cleanup(func() { _ = b.cl.Signal(role, syscall.SIGCONT) })
}

// registered returns the number of reservation keys.
func (b boundHosts) registered(h *wire.Host) int {
	b.t.Helper()
	return int(binary.BigEndian.Uint32(b.do(h, []byte{0x5E, 0, 0, 0, 0, 0, 0, 1, 0, 0}, 256, nil).Data[4:])) / 8
}

// TestFaultBindingFence: a gateway hangs with the sessions of a host, which is unbound and replaced by another one under the same
// initiator name. The old host is alive, and answers the gateway's pings when that resumes. Nothing that it sends takes effect,
// whether the gateway gets the new exports at once or has no metaserver and issues its own epochs.
func TestFaultBindingFence(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	for _, name := range []string{"connected", "isolated"} {
		t.Run(name, func(t *testing.T) {
			e2e.AwaitHealthy(t, cl, time.Minute)
			bindingFence(newBoundHosts(t, cl, name), name == "isolated")
		})
	}
}

func bindingFence(b boundHosts, isolated bool) {
	const shared, untouched = 0, 3 * 16 << 20 / 512 // the new host never writes to the second block's chunk
	t, first := b.t, b.bind("node-1")
	old := []*wire.Host{b.connect(first, 0, 1), b.connect(first, 0, 2), b.connect(first, 0, 3)}
	b.write(old[0], shared, 0xA0)
	b.write(old[0], untouched, 0xA0)
	register, key := e2e.ReserveCommand(e2e.PRRegister, 0, 1)
	b.do(old[2], register, 0, key)
	b.signal("gateway-1", syscall.SIGSTOP)
	if isolated { // otherwise the new exports would wait in the gateway's socket
		e2e.Must(t, b.cl.Kill("metaserver-1"))
		e2e.Must(t, b.cl.StartRole(t.Context(), "metaserver-1"))
	}
	stale := bytes.Repeat([]byte{0xA1}, staleLength)
	reserve, own := e2e.ReserveCommand(e2e.PRReserve, 1, 0)
	var g errgroup.Group
	for i, c := range [][2][]byte{{staleCDB(0x2a, shared), stale}, {staleCDB(0x2a, untouched), stale}, {reserve, own}} {
		g.Go(func() error {
			for deadline := time.Now().Add(3 * time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
				if r, err := old[i].Do(c[0], 0, c[1]); err != nil {
					return nil //nolint:nilerr // the gateway has closed the session
				} else if r.Err() == nil {
					return fmt.Errorf("command %#x of the old host succeeded", c[0][0])
				}
			}
			return fmt.Errorf("session %d of the old host is still open", i)
		})
	}
	b.unbind("node-1")
	second := b.bind("node-2")
	next := b.connect(second, 1, 1)
	b.write(next, shared, 0xB2)
	unchanged := func(when string, h *wire.Host) {
		b.read(when, h, shared, 0xB2)
		b.read(when, h, untouched, 0xA0)
	}
	if isolated {
		b.signal("metaserver-1", syscall.SIGSTOP)
	}
	b.signal("gateway-1", syscall.SIGCONT)
	for until := time.Now().Add(4 * time.Second); time.Now().Before(until); time.Sleep(50 * time.Millisecond) {
		unchanged("while the old host tries", next)
	}
	b.signal("metaserver-1", syscall.SIGCONT)
	e2e.Must(t, g.Wait())
	e2e.Eventually(t, "both gateways have the new binding", func() bool {
		r := b.bind("node-2")
		return len(r.GetPendingGateways()) == 0 && !slices.ContainsFunc(r.GetPortals(), func(p *metav1.BindingPortal) bool { return !p.GetUp() })
	})
	back := b.connect(second, 0, 1)
	if h, err := b.dial(first, 0, 1); err == nil {
		h.Close()
		t.Error("the old secret is accepted")
	}
	unchanged("through the gateway that hung", back)
	if n := b.registered(back); n != 0 {
		t.Errorf("the new host finds %d reservation keys", n)
	}
	b.write(back, untouched, 0xB3)
}

// TestBindingHandover: a session keeps its binding across a handover of its gateway, and still ends with it.
func TestBindingHandover(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	b := newBoundHosts(t, cl, "v")
	h := b.connect(b.bind("node-1"), 0, 1)
	b.write(h, 0, 0xA0)
	gateway, err := cl.Gateway(t.Context(), "gateway-1")
	e2e.Must(t, err)
	_, err = gateway.HandOver(t.Context())
	e2e.Must(t, err)
	b.write(h, 0, 0xA1)
	register, key := e2e.ReserveCommand(e2e.PRRegister, 0, 1)
	b.do(h, register, 0, key)
	e2e.Says(t, e2e.Admin(t, cl, "volume", "show", "v"), "Bound to", "node-1")
	e2e.Admin(t, cl, "volume", "unbind", "--yes", "v", "--from", "node-1")
	next := b.connect(b.bind("node-2"), 0, 2)
	if r, err := h.Do(staleCDB(0x2a, 0), 0, make([]byte, staleLength)); err == nil {
		t.Errorf("the old session is open: %v", r.Err())
	}
	b.read("by the next host", next, 0, 0xA1)
}

// TestFaultKilledBind kills "volume bind" and "volume unbind" at their first visible change, while they wait for a gateway. Each
// has then made all its changes.
func TestFaultKilledBind(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	b := newBoundHosts(t, cl, "v")
	const host = "iqn.2026-11.dev.ashlar.test:killed"
	target := func() *metav1.Target {
		r, err := b.api.ListTargets(t.Context(), &metav1.ListTargetsRequest{})
		e2e.Must(t, err)
		if i := slices.IndexFunc(r.GetTargets(), func(x *metav1.Target) bool { return x.GetIqn() != cl.Target }); i >= 0 {
			return r.GetTargets()[i]
		}
		return nil
	}
	killed := func(args ...string) *metav1.Target {
		e2e.AwaitHealthy(t, cl, time.Minute)
		before := target()
		b.signal("gateway-1", syscall.SIGSTOP)
		ctx, kill := context.WithCancel(t.Context())
		defer kill()
		var command errgroup.Group
		command.Go(func() error { _, err := cl.Admin(ctx, args...); return err })
		e2e.Eventually(t, "the command has changed something", func() bool { return !proto.Equal(target(), before) })
		kill()
		t.Logf("%s: %v", args[1], command.Wait())
		b.signal("gateway-1", syscall.SIGCONT)
		return target()
	}
	if got := killed("volume", "bind", "v", "--no-chap", "--to", host); len(got.GetLuns()) != 1 || len(got.GetInitiators()) != 1 {
		t.Errorf("bind has left %v", got)
	}
	if got := killed("volume", "unbind", "--yes", "v"); got != nil {
		t.Errorf("unbind has left %v", got)
	}
	e2e.Admin(t, cl, "volume", "delete", "v")
}

// TestManyBindings binds and unbinds 200 volumes at the same time, and logs how long that takes.
func TestManyBindings(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	api := adminAPI(t, cl)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	all := func(what string, call func(name string) (proto.Message, error)) {
		var g errgroup.Group
		began := time.Now()
		for i := range 200 {
			g.Go(func() error { _, err := call(fmt.Sprint("v", i)); return err })
		}
		e2e.Must(t, g.Wait())
		t.Logf("200 × %s: %v", what, time.Since(began).Round(time.Millisecond))
	}
	all("CreateVolume", func(name string) (proto.Message, error) {
		return api.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30})
	})
	all("BindVolume", func(name string) (proto.Message, error) {
		return api.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: name, Host: "node-1"})
	})
	if n := strings.Count(e2e.Admin(t, cl, "volume", "list", "-o", "json"), `"node-1"`); n != 200 {
		t.Errorf("%d volumes are bound", n)
	}
	all("UnbindVolume", func(name string) (proto.Message, error) {
		return api.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: name, Host: "node-1", Confirmed: new(true)})
	})
	if r, err := api.ListTargets(ctx, &metav1.ListTargetsRequest{}); err != nil || len(r.GetTargets()) != 1 {
		t.Errorf("%d targets are left: %v", len(r.GetTargets()), err)
	}
}
