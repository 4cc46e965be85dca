package scenario

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Service actions of PERSISTENT RESERVE OUT.
const prReserve, prRegisterAndIgnore = 1, 6

// clusterNode is a host that uses reservations. Its key is 0x1234.
type clusterNode struct {
	*initiator.Session
	t *testing.T
}

// node binds the volume "disk" to a host, and logs that in at a gateway.
func (r *rack) node(name string, gateway int) clusterNode {
	r.t.Helper()
	var binding struct{ Target string }
	r.decode("volume bind disk --shared --no-chap --to "+targetPrefix+name, &binding)
	s, err := initiator.Dial(r.t.Context(), initiator.Config{Portal: r.Gateways[gateway].Address, Target: binding.Target, Name: targetPrefix + name})
	must(r.t, err)
	r.t.Cleanup(s.Close)
	must(r.t, s.Ready(r.t.Context()))
	return clusterNode{s, r.t}
}

// reserveOut sends PERSISTENT RESERVE OUT for the type write exclusive, registrants only.
func (n clusterNode) reserveOut(ctx context.Context, action byte) error {
	c := &initiator.Command{Out: make([]byte, 24)}
	copy(c.CDB[:], []byte{0x5F, action, 5, 8: 24})
	binary.BigEndian.PutUint64(c.Out, 0x1234)
	binary.BigEndian.PutUint64(c.Out[8:], 0x1234)
	_, err := n.Do(ctx, c)
	return err
}

func (n clusterNode) send(actions ...byte) {
	n.t.Helper()
	for _, action := range actions {
		must(n.t, again(n.t, func(ctx context.Context) error { return n.reserveOut(ctx, action) }))
	}
}

func (n clusterNode) write() error {
	return again(n.t, func(ctx context.Context) error { return n.Write(ctx, 0, 512, make([]byte, 512)) })
}

// preempted reports whether the host has the unit attention RESERVATIONS PREEMPTED, and takes all its unit attentions.
func (n clusterNode) preempted() (found bool) {
	must(n.t, again(n.t, func(context.Context) error {
		_, err := command(n.t, n.Session, 0, 0x00)
		found = found || refusedWith(err, 0x06, 0x2A, 0x03)
		return err
	}))
	return found
}

func conflicts(err error) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Status == initiator.StatusReservationConflict
}

func reservationRack(t *testing.T) *rack {
	r := newRack(t, closed, "gateways=2")
	r.script.Must("wait ashlar volume create disk --size 16MiB")
	return r
}

// TestReservationOfFormerHost: a disk of a failover cluster goes to another host, whose administrator is told what to do.
func TestReservationOfFormerHost(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const warning = "Warning: volume disk is reserved by a host that no longer has access: " + targetPrefix + "old"
		r := reservationRack(t)
		old := r.node("old", 0)
		old.send(prRegisterAndIgnore, prReserve)
		must(t, old.write())
		shown := r.try("volume show disk")
		says(t, shown.Stdout, "write exclusive, registrants only", "Held by", "Registered", "Attached")
		if shown.Stderr != "" {
			t.Errorf("the holder has access, but: %s", shown.Stderr)
		}
		old.Close()
		r.run("volume unbind --yes disk")

		says(t, r.try("volume bind disk --shared --to "+targetPrefix+"new").Stderr, warning, "ashlar volume reservation clear disk")
		r.run("target create %s", targetPrefix+"other")
		says(t, r.try("target map "+targetPrefix+"other --lun 0 --volume disk").Stderr, warning)
		r.run("target create group")
		says(t, r.try("target map group disk").Stderr, warning)
		shown = r.try("volume show disk")
		says(t, shown.Stderr, warning)
		if strings.Contains(shown.Stdout, "Attached") {
			t.Errorf("a former host is attached:\n%s", shown.Stdout)
		}
		says(t, r.run("volume reservation show disk"), "no access", "0x0000000000001234", "gateway-1")
		next := r.node("new", 1)
		if err := next.write(); !conflicts(err) {
			t.Fatalf("write to a reserved volume: %v", err)
		}

		says(t, r.script.Must("terminal ashlar volume reservation clear disk"), "Cleared", targetPrefix+"old")
		if next.preempted() {
			t.Error("a host that was not registered got a unit attention")
		}
		must(t, next.write())
		says(t, r.run("cluster audit"), "ClearVolumeReservation", targetPrefix+"old")
		r.restartMetaservers()
		says(t, r.run("volume reservation clear --yes disk"), "has no reservation")
	})
}

// TestNamePassesToAnotherHost: the attachment of a volume's own initiator name is not attributed to the next host.
func TestNamePassesToAnotherHost(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := reservationRack(t)
		for _, name := range []string{"first", "second"} {
			bound, err := r.Admin.BindVolume(t.Context(), &metav1.BindVolumeRequest{Volume: "disk", Host: name})
			must(t, err)
			if shown := r.run("volume show disk"); strings.Contains(shown, "Attached") {
				t.Errorf("host %s has not logged in:\n%s", name, shown)
			}
			_, err = r.Client.Node().Attach(t.Context(), &metav1.AttachRequest{
				Gateway: r.status().GetGateways()[0].GetId(), Volume: 1, Initiator: bound.GetBinding().GetInitiator(), Binding: bound.GetBinding().GetNumber(),
			})
			must(t, err)
			says(t, r.run("volume show disk"), "Attached")
			r.run("volume unbind --yes disk")
		}
	})
}

// TestClearWithHosts: clearing the reservation of a running cluster needs a confirmation, and its hosts learn of it.
func TestClearWithHosts(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		member := r.node("member", 1)
		late := r.node("late", 1)
		holder.send(prRegisterAndIgnore, prReserve)
		member.send(prRegisterAndIgnore)
		r.await("both hosts are reported", func() bool {
			return strings.Count(r.run("volume reservation show disk -o json"), `"logged_in": true`) == 2
		})
		declined := r.script.Do("terminal ashlar volume reservation clear disk\nno")
		says(t, declined.Stderr, "these hosts have not logged out", targetPrefix+"holder", "To continue")
		if declined.Err == nil || !conflicts(late.write()) {
			t.Fatalf("the reservation was cleared without consent:\n%s", declined.Output)
		}

		registered := make(chan error, 1)
		go func() {
			time.Sleep(5 * time.Second) // while the question is open
			registered <- late.reserveOut(t.Context(), prRegisterAndIgnore)
		}()
		overtaken := r.script.Do("terminal ashlar volume reservation clear disk\nyes")
		must(t, <-registered)
		says(t, overtaken.Stderr, "nothing was cleared", targetPrefix+"late")
		if holder.preempted() {
			t.Fatal("a refused clear has caused a unit attention")
		}

		r.refused("volume reservation clear disk", "these hosts have not logged out")
		r.run("volume reservation clear disk --yes")
		if !holder.preempted() || !member.preempted() || !late.preempted() {
			t.Error("a registered host got no unit attention")
		}
		if err := holder.reserveOut(t.Context(), prReserve); !conflicts(err) {
			t.Errorf("RESERVE without a registration: %v", err)
		}

		_, err := command(t, holder.Session, 0, 0x16) // RESERVE(6)
		must(t, err)
		says(t, r.run("volume show disk"), "RESERVE(6)")
		if err := member.write(); !conflicts(err) {
			t.Errorf("write after RESERVE(6): %v", err)
		}
		named := metadata.AppendToOutgoingContext(t.Context(), metaclient.RequestKey, strings.Repeat("1", 32))
		_, err = r.Admin.ClearVolumeReservation(named, &metav1.ClearVolumeReservationRequest{Name: "disk", Confirmed: new(true)})
		must(t, err)
		must(t, member.write())
		if !holder.preempted() {
			t.Error("the holder of RESERVE(6) got no unit attention")
		}
		member.send(prRegisterAndIgnore, prReserve)
		_, err = r.Admin.ClearVolumeReservation(named, &metav1.ClearVolumeReservationRequest{Name: "disk", Confirmed: new(true)})
		must(t, err)
		if err := holder.write(); !conflicts(err) {
			t.Errorf("the retry of a clear has removed a later reservation: %v", err)
		}
	})
}

// TestClearWithoutData: a reservation that waits for chunkservers can be shown and cleared at once, by those who may.
func TestClearWithoutData(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		host := r.node("host", 0)
		host.send(prRegisterAndIgnore)
		for _, s := range r.Chunkservers {
			s.Kill()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		if err := host.reserveOut(ctx, prReserve); err == nil {
			t.Fatal("a reservation is in force without chunkservers")
		}
		began := time.Now()
		says(t, r.run("volume show disk"), "Stalled", "write exclusive")
		for user, want := range map[*metav1.CreateUserRequest]codes.Code{
			{Name: "viewer", Role: "viewer"}:                                codes.PermissionDenied,
			{Name: "other", Role: "operator", Prefix: "web"}:                codes.PermissionDenied,
			{Name: "owner", Role: "operator", Prefix: "di", Existing: true}: codes.OK,
		} {
			_, err := asUser(t, r.Cluster, user).ClearVolumeReservation(t.Context(), &metav1.ClearVolumeReservationRequest{Name: "disk", Confirmed: new(true)})
			if status.Code(err) != want {
				t.Errorf("user %s: %v", user.GetName(), err)
			}
		}
		says(t, r.run("volume reservation show disk"), "none")
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// asUser creates a user, and returns a client with that user's token.
func asUser(t *testing.T, c *testcluster.Cluster, user *metav1.CreateUserRequest) metav1.AdminClient {
	t.Helper()
	created, err := c.Client.Trust().CreateUser(t.Context(), user)
	must(t, err)
	token, err := trust.ParseInvitation(created.GetInvitation())
	must(t, err)
	return c.Dial(trust.User(token)).Admin()
}
