//go:build e2e

package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// stranger is a caller that lacks some rights, or all.
type stranger struct {
	name string
	id   *trust.Identity
	// machine and rank are the rights that the caller has.
	machine trust.Machine
	rank    trust.Rank
	// told is a part of the active metaserver's refusals.
	told string
}

// TestStrangers speaks each protocol at each port of a closed cluster, with each kind of wrong credentials. Ports come
// from the kernel and methods from the registry of protobuf, so new ones are tried too.
func TestStrangers(t *testing.T) {
	f, r := closedFleet(t)
	all := f.strangers()
	f.confirmed() // a daemon that learns of a change closes the connections of refused callers, even during a call
	before := f.records()
	for name, p := range f.daemons {
		for _, address := range listening(t, p.cmd.Process.Pid) {
			v := &visit{t: t, f: f, daemon: name, address: address, role: map[string]trust.Role{"chunkserver": trust.Chunkserver}[p.kind]}
			v.role = cmp.Or(v.role, trust.Metaserver)
			v.guarded = address == p.listen && p.kind != "gateway"
			if address != p.listen && address != p.admin {
				t.Errorf("%s listens on %s, which docs/install.md does not list", name, address)
			}
			v.all(all)
		}
	}
	for key, now := range f.records() {
		table, _, _ := strings.Cut(key, "/")
		own := table == "chunkserver" || table == "copyset" || key == "ids/audit" || table == "audit" && strings.Contains(now, `"machine m1"`)
		if now != before[key] && !own { // heartbeats change the first two tables, and the backup is on record
			t.Errorf("%s has changed from %s to %s", key, before[key], now)
		}
		delete(before, key)
	}
	if len(before) > 0 {
		t.Errorf("records are gone: %v", before)
	}
	f.wrongTokens()
	r.Stop()
	r.Verify("at the end")
}

func (f *fleet) strangers() []stranger {
	user := func(token string) *trust.Invitation {
		v, err := trust.ParseInvitation(token)
		e2e.Must(f.t, err)
		return v
	}
	ended := user(f.on("m1", "user create ended --role admin --expires 1s"))
	end := time.After(time.Second)
	gone := user(f.user("gone", "admin"))
	f.on("m1", "user remove gone")
	f.join("removed", "metaserver")
	f.on("m1", "machine remove --yes removed")
	gateway, chunkserver := f.open("g1", trust.Gateway), f.open("c1", trust.Chunkserver)
	other := trusttest.New(f.t, metav1.Access_ACCESS_CLOSED).Authority
	<-end
	return []stranger{
		{name: "in the clear", told: "certificate"},
		{name: "no certificate", id: trust.Invited(gone), told: "certificate"},
		{name: "another cluster", id: f.sign(other, trust.Machine{ID: "1", Name: "other", Roles: trust.Roles}, 0), told: "another cluster"},
		{name: "expired", id: f.sign(f.authority(), trust.Machine{ID: "2", Name: "expired", Roles: trust.Roles}, 400*day), told: "certificate expired on"},
		{name: "removed", id: f.open("removed", trust.Metaserver), told: "was removed"},
		{name: "gateway", id: gateway, machine: gateway.Machine(), told: "has [gateway]"},
		{name: "chunkserver", id: chunkserver, machine: chunkserver.Machine(), told: "has [chunkserver]"},
		{name: "ended token", id: trust.User(ended), told: "ashlar user set ended"},
		{name: "removed user", id: trust.User(gone), told: "unknown token"},
		{name: "viewer", id: trust.User(user(f.user("viewer", "viewer"))), rank: trust.Viewer, told: "role viewer"},
		{name: "operator", id: trust.User(user(f.user("operator", "operator"))), rank: trust.Operator, told: "role operator"},
	}
}

// wrongTokens has the refusals that people meet at the command line.
func (f *fleet) wrongTokens() {
	token := f.on("m1", "machine token --roles gateway")
	late := f.on("m1", "machine token --roles gateway --expires 1s")
	counted := refusals(f.t, f.daemons["m1/metaserver"])
	end := time.After(time.Second)
	v, err := trust.ParseInvitation(token)
	e2e.Must(f.t, err)
	v.Authority[0]++
	f.refused("x", "machine join --name x "+v.String(), "does not belong to the cluster of this token")
	f.refused("x", "context add x "+token, "it is a machine token")
	f.on("x", "machine join --name x "+token)
	f.refused("y", "machine join --name y "+token, "was already used", "ashlar machine token")
	<-end
	f.refused("y", "machine join --name y "+late, "the token expired on", "ashlar machine token")
	f.refused("viewer", "volume delete payroll", "operator or admin")
	f.refused("viewer", "chunkserver scrub 1", "operator or admin")
	e2e.Says(f.t, f.on("viewer", "chunkserver show 1"), "Scrub:")
	f.refused("expired", "volume list", "certificate expired on", "ashlar machine join")
	f.refused("m1", "user create viewer --role viewer", "lost", "--replace")
	f.on("m1", "user create viewer --role viewer --replace")
	f.refused("viewer", "volume list", "has a new token", "ashlar user create")
	if n := refusals(f.t, f.daemons["m1/metaserver"]) - counted; n < 8 {
		f.t.Errorf("%d of 8 refusals are counted", n)
	}
}

// listening returns the addresses at which a process listens for TCP, as this machine reaches them.
func listening(t *testing.T, pid int) (addresses []string) {
	own := map[string]bool{}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, fd := range descriptors {
		name, _ := os.Readlink(fd)
		own[name] = true
	}
	for _, table := range []string{"tcp", "tcp6"} {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table))
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); f[3] == "0A" && own["socket:["+f[9]+"]"] {
				port, err := strconv.ParseUint(f[1][len(f[1])-4:], 16, 16)
				e2e.Must(t, err)
				addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", port))
			}
		}
	}
	if len(addresses) < 2 {
		t.Fatalf("process %d listens on %v", pid, addresses)
	}
	return addresses
}

func refusals(t *testing.T, p *process) (n int) {
	_, rest, _ := strings.Cut(e2e.HTTPText(p.admin, "/metrics"), "\nashlar_trust_refusals_total ")
	_, err := fmt.Sscan(rest, &n)
	e2e.Must(t, err)
	return n
}

// visit tries one port.
type visit struct {
	t               *testing.T
	f               *fleet
	daemon, address string
	role            trust.Role
	// guarded: the port is for the cluster's own protocols, not for iSCSI or metrics.
	guarded bool
	// refused counts the answers that are refusals.
	refused int
}

func (v *visit) all(strangers []stranger) {
	counted := refusals(v.t, v.f.daemons[v.daemon])
	v.others()
	if !v.guarded {
		strangers = strangers[:1]
	}
	for _, s := range strangers {
		v.methods(&s)
		v.streams(&s)
	}
	if !v.guarded {
		return
	}
	counted = refusals(v.t, v.f.daemons[v.daemon]) - counted
	v.t.Logf("%s: %d refusals", v.daemon, counted)
	if counted < max(v.refused, len(strangers)) {
		v.t.Errorf("%s has counted %d of %d refusals", v.daemon, counted, v.refused)
	}
	if !strings.Contains(v.f.log(v.daemon), "refused a caller") {
		v.t.Errorf("%s has logged no refusal", v.daemon)
	}
}

// tellsNothing checks an answer for names of the cluster.
func (v *visit) tellsNothing(answer string) {
	if strings.Contains(answer, "payroll") || strings.Contains(answer, v.f.dir) || strings.Contains(answer, "etcdcluster") {
		v.t.Errorf("%s at %s tells: %.500s", v.daemon, v.address, answer)
	}
}

// others speaks HTTP and iSCSI.
func (v *visit) others() {
	for _, path := range []string{"/", "/metrics", "/readyz", "/version", "/members", "/v3/kv/range"} {
		answer := e2e.HTTPText(v.address, path)
		v.tellsNothing(answer)
		if v.guarded && answer != "" {
			v.t.Errorf("%s answers %s: %.200s", v.daemon, path, answer)
		}
	}
	ctx, cancel := context.WithTimeout(v.t.Context(), 200*time.Millisecond) // a server of HTTP waits for the end of a line
	defer cancel()
	if s, err := initiator.Dial(ctx, initiator.Config{Portal: v.address, Target: fleetTarget, Name: "iqn.2026-11.dev.ashlar.test:stranger"}); err == nil {
		s.Close()
		v.t.Errorf("a stranger has logged in at %s", v.daemon)
	}
}

// allMethods returns the methods of all services of ashlar and etcd.
func allMethods() (names []string) {
	for f := range protoregistry.GlobalFiles.RangeFiles {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				names = append(names, fmt.Sprintf("/%s/%s", s.FullName(), s.Methods().Get(j).Name()))
			}
		}
	}
	return names
}

// methods calls each method of gRPC that is not for s.
func (v *visit) methods(s *stranger) {
	conn, err := grpc.NewClient("passthrough:///"+v.address, s.id.DialOptions(v.role)...)
	e2e.Must(v.t, err)
	defer conn.Close()
	patience := 200 * time.Millisecond
	served := v.guarded && v.daemon != "m1/etcd"
	if v.guarded {
		patience = time.Minute
	}
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(v.t.Context(), metaclient.ProtocolKey, metaclient.Protocol), patience)
	defer cancel()
	for _, method := range allMethods() {
		var request proto.Message = &emptypb.Empty{}
		if method == metav1.Node_ShowReservations_FullMethodName {
			request = &metav1.ShowReservationsRequest{Volume: 1}
		}
		if method == metav1.Trust_CheckJoin_FullMethodName && s.machine.ID != "" { // without a secret, a machine may check itself
			request = &metav1.CheckJoinRequest{Secret: trust.NewSecret()}
		}
		if method == metav1.Trust_DiskPassphrase_FullMethodName && slices.Contains(s.machine.Roles, trust.Chunkserver) { // its certificate is enough
			request = &metav1.DiskPassphraseRequest{Secret: trust.NewSecret()}
		}
		right := trust.Method(method, request)
		if right != nil && !right.BySecret && right.Allows(&s.machine, s.rank) && (s.rank == trust.NoRank || v.role == trust.Metaserver) {
			continue
		}
		answer := grpcstatus.Convert(conn.Invoke(ctx, method, request, &emptypb.Empty{}))
		v.tellsNothing(answer.Message())
		switch code := answer.Code(); {
		case code == codes.Unauthenticated || code == codes.PermissionDenied:
			v.refused++
			if v.daemon == "m1/metaserver" && !right.BySecret {
				e2e.Says(v.t, answer.Message(), s.told)
			}
		case served && code == codes.Unimplemented && strings.HasPrefix(answer.Message(), "unknown service"):
		case v.daemon == "m2/metaserver" && code == codes.FailedPrecondition && strings.Contains(answer.Message(), "not active"):
		case !served && (code == codes.Unavailable || code == codes.DeadlineExceeded):
		default:
			v.t.Errorf("%s, %s, %s: %v", v.daemon, s.name, method, answer)
		}
	}
}

// streams begins each kind of stream in the name of chunkserver 2, and sends each operation that is not for s.
func (v *visit) streams(s *stranger) {
	served := v.guarded && v.role == trust.Chunkserver
	patience := 50 * time.Millisecond
	if served {
		patience = time.Minute
	}
	h := stream.Hello{Cluster: [16]byte(v.f.open("m1", trust.Metaserver).State().GetClusterId()), From: 2}
	for h.Purpose = range stream.RaftSnapshot + 2 {
		if served && h.Purpose == stream.Chunk && s.machine.Has(trust.Gateway) {
			v.operations(s, h)
			continue
		}
		ctx, cancel := context.WithTimeout(v.t.Context(), patience)
		_, err := stream.Dial(ctx, s.id, v.address, h, 0)
		cancel()
		if r := (*stream.RefusedError)(nil); errors.As(err, &r) && r.Code == stream.Forbidden {
			v.refused++
		} else if err == nil || served {
			v.t.Errorf("%s, %s, a stream of purpose %d: %v", v.daemon, s.name, h.Purpose, err)
		}
	}
}

func (v *visit) operations(s *stranger, h stream.Hello) {
	for number, name := range chunkv1.Op_name {
		if right := trust.Operation(chunkv1.Op(number)); right == nil || right.Allows(&s.machine, trust.NoRank) {
			continue
		}
		batch := &chunkv1.Requests{Version: chunkwire.Version}
		for n := range uint64(6) { // the load would notice
			batch.Requests = append(batch.Requests, &chunkv1.Request{Id: n + 1, Op: chunkv1.Op(number), Copyset: n + 1, Volume: 1, AccessGeneration: 1 << 40})
		}
		text, err := proto.Marshal(batch)
		e2e.Must(v.t, err)
		p := streamtest.DialAs(v.t, s.id, v.address, h)
		p.Send(text)
		_, err = p.Recv()
		e2e.Says(v.t, fmt.Sprint(err), name+" is for machines with the role metaserver")
		v.refused++
	}
}
