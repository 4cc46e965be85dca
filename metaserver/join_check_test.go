package metaserver_test

import (
	"context"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// checkJoinAs calls CheckJoin from 127.0.0.2.
func checkJoinAs(t *testing.T, id *trust.Identity, address string, r *metav1.CheckJoinRequest) (*metav1.CheckJoinReply, error) {
	t.Helper()
	from := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return id.Dial(ctx, &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}, address, trust.Metaserver)
	})
	c := must(metaclient.Dial([]string{address}, metaclient.Options{Identity: id, DialOptions: []grpc.DialOption{from}}))(t)
	defer c.Close()
	return c.Trust().CheckJoin(t.Context(), r)
}

// TestCheckJoin: the check refuses what a join would, connects only to the caller, and leaves the token unused.
func TestCheckJoin(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		c := found(t, d, dir)
		v := invite(t, c, 0, "metaserver")
		check := func(r *metav1.CheckJoinRequest) (*metav1.CheckJoinReply, error) {
			return checkJoinAs(t, trust.Invited(v), d.address, r)
		}
		listener := must(network.Listen("127.0.0.2:0"))(t)
		defer listener.Close()
		_, port, _ := net.SplitHostPort(d.address)
		open := uint32(listener.Addr().(*net.TCPAddr).Port)
		elsewhere := uint32(must(strconv.Atoi(port))(t))
		before := time.Now().UnixMilli()
		reply := must(check(&metav1.CheckJoinRequest{Secret: v.Secret, Name: "second", Ports: []uint32{open, elsewhere}}))(t)
		if !slices.Equal(reply.GetUnreachablePorts(), []uint32{elsewhere}) || reply.GetCallerAddress() != "127.0.0.2" ||
			!slices.Equal(reply.GetRoles(), []string{"metaserver"}) || !slices.Equal(reply.GetDaemons(), []string{d.address}) ||
			reply.GetLevel() != uint32(level.Newest) || reply.GetTimeUnixMs() < before || len(reply.GetExternalEtcd()) == 0 {
			t.Errorf("the reply is %v", reply)
		}
		_, err := check(&metav1.CheckJoinRequest{Secret: v.Secret, Name: "first"})
		wantCode(t, err, codes.AlreadyExists, "ashlar machine remove first")
		_, err = dialAs(t, trust.Invited(v), d.address).Trust().CheckJoin(t.Context(), &metav1.CheckJoinRequest{Secret: v.Secret, Name: "second"})
		wantCode(t, err, codes.AlreadyExists, "machine first has the address 127.0.0.1")
		_, err = check(&metav1.CheckJoinRequest{Secret: v.Secret, Name: "second", Ports: []uint32{1 << 16}})
		wantCode(t, err, codes.InvalidArgument, "at most 256 ports")
		_, err = check(&metav1.CheckJoinRequest{Secret: trust.NewSecret(), Name: "second"})
		wantCode(t, err, codes.PermissionDenied, "unknown token")
		_, err = check(&metav1.CheckJoinRequest{Name: "second"})
		wantCode(t, err, codes.Unauthenticated, "no valid certificate")
		_, err = dial(t, d.address).Trust().CheckJoin(t.Context(), &metav1.CheckJoinRequest{Secret: v.Secret, Name: "second"})
		wantCode(t, err, codes.PermissionDenied, "must join over TLS")

		r := must(trust.NewRequest("second"))(t)
		must(join(t, v, r))(t)
		_, err = check(&metav1.CheckJoinRequest{Secret: v.Secret, Name: "third"})
		wantCode(t, err, codes.PermissionDenied, "already used")
		must(check(&metav1.CheckJoinRequest{Secret: v.Secret, Name: "second", Request: r.GetRequest()}))(t) // the reply was lost
	})
}

// TestCheckJoinOfMember: a machine learns whether it is still in the cluster, and a gateway nothing about etcd.
func TestCheckJoinOfMember(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		c := found(t, d, dir)
		id, _ := machineOf(t, c, "second", "gateway")
		if reply := must(checkJoinAs(t, id, d.address, &metav1.CheckJoinRequest{}))(t); len(reply.GetExternalEtcd()) > 0 || len(reply.GetRoles()) != 1 {
			t.Errorf("the reply is %v", reply)
		}
		must(c.RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "second", Confirmed: new(true)}))(t)
		eventually(t, "the machine is denied", func() bool {
			_, err := checkJoinAs(t, id, d.address, &metav1.CheckJoinRequest{})
			return status.Code(err) == codes.PermissionDenied
		})
	})
}
