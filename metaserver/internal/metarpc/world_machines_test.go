package metarpc

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// box is a machine of the world. machine-N runs cN, and gN and mN if they exist.
type box struct {
	n byte
	// caller is what a TLS connection from the machine carries.
	caller          *peer.Peer
	supervised, off bool
	configError     string
}

// callerOf returns the server's view of a connection from a machine.
func (w *world) callerOf(id *trust.Identity) (caller *peer.Peer) {
	l, err := network.Listen("127.0.0.1:0")
	w.must(err)
	server := grpc.NewServer(id.ServerOption(), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		caller, _ = peer.FromContext(s.Context())
		return s.SendMsg(&metav1.ShowTrustRequest{})
	}))
	go server.Serve(l)
	defer server.GracefulStop()
	c, err := grpc.NewClient("passthrough:///"+l.Addr().String(), id.DialOptions(id.Machine().Roles[0])...)
	w.must(err)
	defer c.Close()
	_, err = metav1.NewTrustClient(c).ShowTrust(w.t.Context(), &metav1.ShowTrustRequest{})
	w.must(err)
	return caller
}

// certify gives the daemons three machines with certificates. A fourth, admin, runs nothing.
func (w *world) certify(supervised bool) {
	r, err := trust.NewRequest("admin")
	w.must(err)
	q := &auth.CertificateRequest{Name: "admin", CSR: r.GetRequest(), Time: w.now}
	signed, err := termOf(w.ctx).Credentials.Init(w.ctx, q, trust.Roles, auth.AccessMixed)
	w.must(err)
	w.authority = signed.Machine.Authority
	w.signer = trusttest.Closed(w.t)
	for n := range byte(3) {
		id := w.signer.Machine(w.t, trust.Roles...)
		w.boxes[id.Machine().Name] = &box{n: '1' + n, caller: w.callerOf(id), supervised: supervised}
	}
}

// from returns the context of a call from a daemon.
func (w *world) from(daemon string) context.Context {
	if b := w.boxes["machine-"+daemon[1:]]; b != nil {
		return peer.NewContext(w.ctx, b.caller)
	}
	return w.ctx
}

// report makes the calls of each machine that is on, and of each gateway's sessions.
func (w *world) report() {
	ts := &trustServer{s: w.s}
	for _, name := range slices.Sorted(maps.Keys(w.boxes)) {
		b := w.boxes[name]
		if b.off {
			continue
		}
		ctx := peer.NewContext(w.ctx, b.caller)
		daemons := w.daemonsOf(b)
		for _, d := range daemons {
			if d.GetState() == "running" {
				_, err := ts.Follow(ctx, &metav1.FollowRequest{
					Daemon: d.GetRole() + " " + d.GetAddress(), Authority: w.authority, ExpiresUnixMs: w.now.Add(trust.Life).UnixMilli(), TimeUnixMs: w.now.UnixMilli(),
				})
				w.must(err)
			}
		}
		if b.supervised {
			_, err := ts.ReportMachine(ctx, &metav1.ReportMachineRequest{Address: fmt.Sprintf("192.0.2.%c", b.n), Daemons: daemons, ConfigError: b.configError})
			w.must(err)
		}
	}
	for _, name := range []string{"g1", "g2"} {
		if d := w.daemons[name]; w.heard(name) {
			q := &metav1.ReportSessionsRequest{Gateway: d.id, Sessions: []*metav1.Session{{Initiator: "iqn.2026-12.com.example:discovery"}}}
			for _, h := range d.hosts {
				q.Sessions = append(q.Sessions, &metav1.Session{Initiator: hostName(h), Target: worldTarget})
			}
			_, err := (&nodeServer{s: w.s}).ReportSessions(w.ctx, q)
			w.must(err)
		}
	}
	w.must(termOf(w.ctx).Inventory.Step(w.ctx))
}

const worldTarget = "iqn.2026-12.com.example:db"

func hostName(h string) string { return "iqn.2026-12.com.example:" + h }

// daemonsOf returns what the supervisor of a machine would report.
func (w *world) daemonsOf(b *box) (out []*metav1.DaemonStatus) {
	add := func(role, address string, d *model) {
		s := &metav1.DaemonStatus{Name: role, Role: role, Address: address, State: "running", Restarts: d.restarts}
		if d.stopped {
			s.State = "failed"
			s.Error = d.cause
		}
		out = append(out, s)
	}
	if m := fmt.Sprintf("m%c", b.n); metaservers[m] != "" {
		add("metaserver", metaservers[m], &model{stopped: !slices.ContainsFunc(w.servers, func(c election.Candidate) bool { return c.Name == m }), cause: "killed"})
	}
	add("chunkserver", fmt.Sprintf("192.0.2.1%c:7500", b.n), w.daemons[fmt.Sprintf("c%c", b.n)])
	if g := w.daemons[fmt.Sprintf("g%c", b.n)]; g != nil {
		add("gateway", fmt.Sprintf("198.51.100.%c:3260", b.n), g)
	}
	return out
}

// changeMachines applies one line of a scenario if it concerns machines or hosts. Its result goes to w.said.
func (w *world) changeMachines(verb string, subjects []string, objects string) bool {
	var err error
	switch verb {
	case "certify", "supervise":
		w.certify(verb == "supervise")
	case "off", "on":
		for _, name := range subjects {
			w.power(w.boxes[name], verb == "on")
		}
	case "rejoin":
		b := w.boxes[subjects[0]]
		b.caller = w.callerOf(w.signer.Machine(w.t, trust.Roles...))
		w.power(b, true)
		w.registerGateway(fmt.Sprintf("g%c", b.n))
	case "standbys":
		w.servers = w.servers[:1]
		for _, name := range subjects {
			w.servers = append(w.servers, election.Candidate{Name: name, Address: metaservers[name]})
		}
	case "crash":
		d := w.daemons[subjects[0]]
		d.stopped = true
		d.cause = objects
		d.restarts++
	case "misconfigure":
		w.boxes[subjects[0]].configError = objects
	case "login", "logout":
		w.login(subjects, strings.Fields(objects), verb == "login")
	case "unbind":
		w.unbind(hostName(subjects[0]))
	case "remove":
		err = w.remove(subjects[0], slices.Contains(subjects, "--force"))
	default:
		return false
	}
	if err != nil {
		w.said = append(w.said, "refused: "+err.Error())
	}
	return true
}

func (w *world) power(b *box, on bool) {
	b.off = !on
	for name := range w.daemons {
		if name[1] == b.n {
			w.change(map[bool]string{true: "start ", false: "stop "}[on] + name)
		}
	}
}

func (w *world) login(hosts, gateways []string, in bool) {
	for _, g := range gateways {
		d := w.daemons[g]
		d.hosts = slices.DeleteFunc(d.hosts, func(h string) bool { return slices.Contains(hosts, h) })
		if in {
			d.hosts = append(d.hosts, hosts...)
		}
	}
	for _, h := range hosts {
		_, err := termOf(w.ctx).Catalog.Targets.Allow(w.ctx, worldTarget, catalog.Grant{Name: hostName(h), Replace: true}, catalog.Consent{})
		w.must(err)
	}
}

// unbind denies a host, without waiting for the copysets: those of the world take no calls.
func (w *world) unbind(host string) {
	cat := termOf(w.ctx).Catalog
	done := make(chan struct{})
	ctx, cancel := context.WithCancel(w.ctx)
	go func() {
		defer close(done)
		_, _, _ = cat.Targets.Deny(ctx, worldTarget, host)
	}()
	for end := time.Now().Add(time.Minute); cat.Targets.Serves(worldTarget, host) && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	cancel()
	<-done
}

// remove removes a machine, gateway or metaserver.
func (w *world) remove(name string, force bool) (err error) {
	switch {
	case w.daemons[name] != nil:
		_, err = (&adminServer{s: w.s}).RemoveGateway(w.ctx, &metav1.RemoveGatewayRequest{Name: name})
	case metaservers[name] != "":
		_, err = (&adminServer{s: w.s}).RemoveMetaserver(w.ctx, &metav1.RemoveMetaserverRequest{Name: name})
	default:
		_, err = (&trustServer{s: w.s}).RemoveMachine(w.ctx, &metav1.RemoveMachineRequest{Name: name, Force: force})
	}
	return err
}

// describeMachines returns a line for each machine and each lost path.
func describeMachines(s *metav1.ClusterStatusReply) (out string) {
	for _, m := range s.GetMachines() {
		out += m.GetName() + " " + m.GetState() + ":"
		for _, d := range m.GetKnownDaemons() {
			out += " " + d.GetRole() + "=" + d.GetState()
		}
		for _, d := range m.GetDisks() {
			out += fmt.Sprintf(" disk-%d=%s,%d/%dGiB", d.GetChunkserver(), d.GetState(), d.GetUsed()>>30, d.GetCapacity()>>30)
		}
		out += "\n"
	}
	if len(s.GetMachines()) > 0 {
		out += fmt.Sprintf("%d of %d GiB; %d gateways, %d metaservers down\n", s.GetUsed()>>30, s.GetCapacity()>>30, len(s.GetGateways()), len(s.GetDownMetaservers()))
	}
	for _, l := range s.GetLostPaths() {
		out += fmt.Sprintf("lost: %s at %s, last=%v\n", l.GetInitiator(), l.GetGateway(), l.GetLast())
	}
	return out
}
