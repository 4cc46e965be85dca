package metaserver_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// boundVolume is the volume v of a cluster with one gateway.
type boundVolume struct {
	*cluster
	gateway  *gateway
	id       uint64
	requests byte
}

func newBoundVolume(c *cluster) *boundVolume {
	c.t.Helper()
	return &boundVolume{cluster: c, id: c.CreateVolume("v", 1<<20).GetId(), gateway: c.addGateway()}
}

func (b *boundVolume) bind(host string, shared bool) *metav1.BindVolumeReply {
	b.t.Helper()
	return must(b.Admin.BindVolume(b.t.Context(), &metav1.BindVolumeRequest{Volume: "v", Host: host, Shared: shared}))(b.t)
}

func (b *boundVolume) unbind(host string) *metav1.UnbindVolumeReply {
	b.t.Helper()
	return must(b.Admin.UnbindVolume(b.t.Context(), &metav1.UnbindVolumeRequest{Volume: "v", Host: host}))(b.t)
}

func (b *boundVolume) show() *metav1.Volume {
	b.t.Helper()
	return must(b.Admin.ShowVolume(b.t.Context(), &metav1.ShowVolumeRequest{Name: "v"}))(b.t)
}

func (b *boundVolume) attach(of *metav1.Binding) (*metav1.AttachReply, error) {
	q := &metav1.AttachRequest{Gateway: b.gateway.id, Volume: b.id, Initiator: of.GetInitiator(), Binding: of.GetNumber()}
	return b.Client.Node().Attach(b.t.Context(), q)
}

func (b *boundVolume) reserve(of *metav1.Binding, action reservation.Action, key, service uint64) (*metav1.VolumeReservations, error) {
	b.requests++
	r, err := b.Client.Node().Reserve(b.t.Context(), &metav1.ReserveRequest{
		Gateway: b.gateway.id, Volume: b.id, Nexus: &metav1.Nexus{Initiator: of.GetInitiator(), Isid: make([]byte, 6), Port: 1},
		Action: uint32(action), Type: 5, Key: key, ServiceKey: service, Request: append(make([]byte, 15), b.requests), Binding: of.GetNumber(),
	})
	return r.GetReservations(), err
}

// refused checks that the metaserver rejects every call that a gateway makes for a session of the binding.
func (b *boundVolume) refused(of *metav1.Binding, why string) {
	b.t.Helper()
	node := b.Client.Node()
	ctx := b.t.Context()
	name := of.GetInitiator()
	number := of.GetNumber()
	var errs [5]error
	_, errs[0] = b.attach(of)
	_, errs[1] = node.Number(ctx, &metav1.NumberRequest{Gateway: b.gateway.id, Volume: b.id, Initiator: name, Binding: number})
	_, errs[2] = node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: b.id, Initiator: name, Binding: number})
	_, errs[3] = b.reserve(of, reservation.RegisterAndIgnore, 0, 9)
	errs[4] = errs[3]
	if number != 0 {
		_, errs[4] = b.reserve(of, reservation.UnitReset, 0, 0)
	}
	for _, err := range errs {
		wantCode(b.t, err, codes.FailedPrecondition, why)
	}
}

// TestBindingPassesOn: the volume's name goes from one host to the next with a new number and secret, and the old number is
// refused. The secret is not stored in the clear, and deleting the volume leaves nothing behind.
func TestBindingPassesOn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		first := b.bind("Node-1", false)
		one := first.GetBinding()
		secret := first.GetCredentials().GetChapSecret()
		if again := b.bind("node-1", false); !proto.Equal(first, again) || one.GetNumber() == 0 || len(secret) != 16 {
			t.Fatalf("bound: %v\nagain: %v", first, again)
		}
		if e := b.gateway.exports().GetTargets()[0].GetInitiators()[0]; e.GetBinding() != one.GetNumber() || e.GetChapSecret() != secret {
			t.Errorf("exported: %v", e)
		}
		if got := b.show().GetBindings(); len(got) != 1 || !proto.Equal(got[0], one) {
			t.Errorf("shown: %v", got)
		}
		for key, value := range recordsOf(t) {
			if strings.Contains(value, secret) {
				t.Errorf("%s has the secret", key)
			}
		}
		for _, shared := range []bool{false, true} {
			_, err := b.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "v", Host: "node-2", Shared: shared})
			wantCode(t, err, codes.FailedPrecondition, "ashlar volume unbind v --from node-1")
		}
		before := must(b.attach(one))(t)
		must(b.reserve(one, reservation.Register, 0, 1))(t)
		must(b.reserve(one, reservation.Reserve, 1, 0))(t)

		once := metadata.AppendToOutgoingContext(ctx, "ashlar-request", "unbind-1")
		unbind := &metav1.UnbindVolumeRequest{Volume: "v"}
		if r := must(b.Admin.UnbindVolume(once, unbind))(t); len(r.GetRemoved()) != 1 || len(b.gateway.exports().GetTargets()) != 0 {
			t.Errorf("unbound: %v, exports %v", r, b.gateway.exports())
		}
		second := b.bind("node-2", false)
		two := second.GetBinding()
		if two.GetInitiator() != one.GetInitiator() || two.GetNumber() <= one.GetNumber() || second.GetCredentials().GetChapSecret() == secret {
			t.Fatalf("first: %v\nsecond: %v", first, second)
		}
		must(b.Admin.UnbindVolume(once, unbind))(t) // neither a late retry nor a late call removes the new binding
		must(b.Admin.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: "v", Number: one.GetNumber()}))(t)
		b.unbind("node-1")
		b.refused(one, "has ended")
		b.refused(&metav1.Binding{Initiator: one.GetInitiator()}, "not allowed")
		if after := must(b.attach(two))(t); after.GetInitiatorId() != before.GetInitiatorId() || after.GetEpoch() <= before.GetEpoch() {
			t.Errorf("attached: %v, then %v", before, after)
		}
		if r := b.gateway.exports().GetReservations()[0]; len(r.GetRegistrations()) != 0 || r.GetType() != 0 {
			t.Errorf("the next host inherits %v", r)
		}

		b.unbind("node-2")
		must(b.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v", Now: true}))(t)
		for _, table := range []string{"volume", "target", "grant", "initiator", "attachment", "reservation"} {
			eventually(t, "the table "+table+" is empty", func() bool { return len(tableOf(t, table)) == 0 })
		}
	})
}

// TestSharedBindings: each host has its own name and reservations, and the commands for targets respect the bindings.
func TestSharedBindings(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		one := b.bind("a", true).GetBinding()
		two := b.bind("b", true).GetBinding()
		must(b.reserve(one, reservation.Register, 0, 1))(t)
		must(b.reserve(two, reservation.Register, 0, 2))(t)
		must(b.reserve(one, reservation.Reserve, 1, 0))(t)
		if r := b.unbind("A"); len(r.GetLeft()) != 1 || !proto.Equal(r.GetLeft()[0], two) {
			t.Errorf("unbound: %v", r)
		}
		if r := b.gateway.exports().GetReservations()[0]; len(r.GetRegistrations()) != 1 || r.GetRegistrations()[0].GetKey() != 2 || r.GetType() != 0 {
			t.Errorf("reservations: %v", r)
		}
		if three := b.bind("c", true).GetBinding(); three.GetInitiator() != one.GetInitiator() {
			t.Errorf("%v does not reuse the name of %v", three, one)
		}

		allow := &metav1.AllowInitiatorRequest{Iqn: two.GetTarget(), Initiator: &metav1.Initiator{Name: two.GetInitiator()}, ReplaceCredentials: true}
		_, err := b.Admin.AllowInitiator(ctx, allow)
		wantCode(t, err, codes.FailedPrecondition, "only CHAP keeps earlier hosts out")
		allow.Initiator.ChapUser, allow.Initiator.ChapSecret = "u", "123456789012"
		must(b.Admin.AllowInitiator(ctx, allow))(t)
		if r := b.bind("b", true); !proto.Equal(r.GetBinding(), two) || !proto.Equal(r.GetCredentials(), &metav1.BindingCredentials{ChapUser: "u"}) {
			t.Errorf("with the administrator's secret: %v", r)
		}
		must(b.Admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: two.GetTarget(), Initiator: two.GetInitiator()}))(t)
		b.refused(two, "has ended")
		if r := b.gateway.exports().GetReservations()[0]; len(r.GetRegistrations()) != 0 {
			t.Errorf("after target deny: %v", r)
		}

		const own = "iqn.2026-11.com.example:d"
		must(b.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "v", Host: "d", Initiator: own, Shared: true}))(t)
		for _, c := range []struct {
			q    *metav1.BindVolumeRequest
			code codes.Code
			text string
		}{
			{&metav1.BindVolumeRequest{}, codes.InvalidArgument, "host name is missing"},
			{&metav1.BindVolumeRequest{Host: "a b"}, codes.InvalidArgument, "not a host name"},
			{&metav1.BindVolumeRequest{Host: "e", Note: strings.Repeat("n", 513)}, codes.InvalidArgument, "at most 512"},
			{&metav1.BindVolumeRequest{Host: "e", Credentials: &metav1.BindingCredentials{}}, codes.InvalidArgument, "new secret for each host"},
			{&metav1.BindVolumeRequest{Host: "e", Initiator: two.GetInitiator()}, codes.InvalidArgument, "belongs to a volume"},
			{&metav1.BindVolumeRequest{Host: "e", Initiator: own}, codes.FailedPrecondition, "has the same initiator name"},
			{&metav1.BindVolumeRequest{Host: "d"}, codes.FailedPrecondition, "with the initiator name " + own},
		} {
			c.q.Volume = "v"
			c.q.Shared = true
			_, err := b.Admin.BindVolume(ctx, c.q)
			wantCode(t, err, c.code, c.text)
		}
		if r := b.unbind(""); len(r.GetRemoved()) != 2 || len(b.show().GetMappedTo()) != 0 {
			t.Errorf("all unbound: %v, %v", r, b.show())
		}
	})
}

// TestUnbindWaitsForCopysets: while a copyset is silent, no call reports the host as fenced and no other host is bound, even
// after a failover.
func TestUnbindWaitsForCopysets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		b.bind("a", false)
		silent := b.show().GetRanges()[0].GetCopysets()[0]
		b.silence(silent)
		unfenced := func() {
			t.Helper()
			only := metav1.NewAdminClient(plain(t, b.meta.Address)) // it does not retry
			ctx := metadata.AppendToOutgoingContext(ctx, metaclient.ProtocolKey, metaclient.Protocol)
			var g errgroup.Group
			var errs [2]error
			g.Go(func() error {
				_, errs[0] = only.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: "v", Host: "a"})
				return nil
			})
			eventually(t, "the binding is removed", func() bool { return len(b.show().GetMappedTo()) == 0 })
			g.Go(func() error {
				_, errs[1] = only.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "v", Host: "b"})
				return nil
			})
			r := must(only.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: "v", Host: "b", AllowPending: true}))(t)
			_ = g.Wait()
			if len(r.GetPendingCopysets()) != 1 {
				t.Errorf("with allow_pending: %v", r)
			}
			for _, err := range errs {
				wantCode(t, err, codes.Unavailable, fmt.Sprintf("no response from copyset %d", silent))
			}
		}
		unfenced()
		b.restart()
		want := b.show().GetAccessGeneration()
		unfenced()
		b.Heal()
		b.unbind("a")
		if got := b.enforced(b.show()); got != want {
			t.Errorf("the copyset has access generation %d, want %d", got, want)
		}
		b.bind("b", false)
	})
}

// TestBindingsAfterRestore: metadata from before a volume changed hosts gives it to the new host, and repeats no number.
func TestBindingsAfterRestore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		old := b.bind("a", false).GetBinding()
		before := recordsOf(t)
		b.unbind("a")
		lost := b.bind("b", false).GetBinding()
		refused := &metav1.Refused{Volume: b.id, AccessGeneration: b.show().GetAccessGeneration()}
		b.meta.Stop()
		setBack(t, before)
		b.start()
		eventually(t, "the new host has the volume", func() bool {
			_, err := b.Client.Node().GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Level: known, Id: b.gateway.id, Refused: []*metav1.Refused{refused}})
			if err == nil {
				_, err = b.attach(lost)
			}
			return err == nil
		})
		b.refused(old, "has ended")
		b.unbind("b")
		if next := b.bind("c", false).GetBinding(); next.GetNumber() <= lost.GetNumber() {
			t.Errorf("%v follows %v", next, lost)
		}
		b.refused(old, "has ended")
		b.refused(lost, "has ended")
	})
}

// TestUnnumberedBinding: an old access entry without a number counts as a binding, and keeps its number 0.
func TestUnnumberedBinding(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const own = "iqn.2026-11.com.example:a"
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		q := &metav1.BindVolumeRequest{Volume: "v", Host: own, Initiator: own, Shared: true, Credentials: &metav1.BindingCredentials{}}
		target := must(b.Admin.BindVolume(ctx, q))(t).GetBinding().GetTarget()
		b.meta.Stop()
		must(etcdClient(t).Put(ctx, prefix+"grant/"+target+"/"+own, "\x01"+`{"target":"`+target+`","name":"`+own+`"}`))(t)
		b.start()

		early := must(b.Admin.BindVolume(ctx, q))(t).GetBinding()
		if next := b.bind("b", true).GetBinding(); next.GetNumber() == 0 {
			t.Errorf("a new binding: %v", next)
		}
		if again := must(b.Admin.BindVolume(ctx, q))(t).GetBinding(); again.GetNumber() != 0 || again.GetHost() != own {
			t.Errorf("repeated: %v", again)
		}
		must(b.attach(early))(t)
		b.unbind(own)
		must(b.Admin.BindVolume(ctx, q))(t)
		b.refused(early, "not allowed")
	})
}

// TestOneHostWins: of many hosts that bind a volume at the same time, one succeeds.
func TestOneHostWins(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var g errgroup.Group
		var errs [16]error
		for i := range errs {
			g.Go(func() error {
				_, errs[i] = b.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "v", Host: fmt.Sprint("node-", i)})
				return nil
			})
		}
		_ = g.Wait()
		winner := b.show().GetBindings()[0].GetHost()
		for i, err := range errs {
			if winner != fmt.Sprint("node-", i) {
				wantCode(t, err, codes.FailedPrecondition, "is bound to "+winner+":")
			} else if err != nil {
				t.Error(err)
			}
		}
	})
}
