package metaserver_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// newUser creates a user and returns its credentials.
func newUser(t *testing.T, root metav1.TrustClient, name, role string) *trust.Identity {
	t.Helper()
	token := must(root.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: name, Role: role}))(t).GetInvitation()
	return trust.User(must(trust.ParseInvitation(token))(t))
}

// announce starts a call without credentials whose request claims to have 16 MiB and never arrives. It returns the
// status of the response.
func announce(t *testing.T, address, method string) codes.Code {
	t.Helper()
	transport := &http.Transport{Protocols: &http.Protocols{}, DialContext: network.HTTPDialer(&net.Dialer{})}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	rest, w := io.Pipe()
	context.AfterFunc(ctx, func() { w.Close() })
	q := must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+method, io.MultiReader(strings.NewReader("\x00\x01\x00\x00\x00"), rest)))(t)
	q.Header = http.Header{"Content-Type": {"application/grpc"}, metaclient.ProtocolKey: {metaclient.Protocol}}
	r, err := transport.RoundTrip(q)
	if err != nil {
		t.Fatalf("%s waits for its request: %v", method, err)
	}
	cancel()
	r.Body.Close()
	return codes.Code(must(strconv.Atoi(r.Header.Get("Grpc-Status")))(t))
}

// TestRefusedBeforeReading: the active metaserver and a standby refuse a stranger at every method without reading
// the request. The methods that are open to strangers refuse a large request by its length.
func TestRefusedBeforeReading(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		must(found(t, d, dir).SetTrust(t.Context(), &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true}))(t)
		standby := start(t, d.cfg, metaserver.Options{Identity: d.identity})
		for _, service := range []grpc.ServiceDesc{metav1.Admin_ServiceDesc, metav1.Node_ServiceDesc, metav1.Trust_ServiceDesc} {
			var names []string
			for _, m := range service.Methods {
				names = append(names, m.MethodName)
			}
			for _, s := range service.Streams {
				names = append(names, s.StreamName)
			}
			for _, name := range names {
				method := "/" + service.ServiceName + "/" + name
				want := [2]codes.Code{codes.Unauthenticated, codes.Unauthenticated}
				if trust.Method(method, nil).BySecret {
					want = [2]codes.Code{codes.ResourceExhausted, codes.FailedPrecondition}
				}
				if got := [2]codes.Code{announce(t, d.address, method), announce(t, standby.address, method)}; got != want {
					t.Errorf("%s at the active metaserver and the standby: %v, want %v", name, got, want)
				}
			}
		}
	})
}

// TestRequestLimits: compression and lists of empty elements do not get around the limits.
func TestRequestLimits(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		c := dial(t, d.address)
		zipped := grpc.UseCompressor(gzip.Name)
		must(c.Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:zipped"}, zipped))(t)
		_, err := c.Trust().SignIn(t.Context(), &metav1.SignInRequest{Name: strings.Repeat("a", 1<<20)}, zipped)
		wantCode(t, err, codes.ResourceExhausted, "at most 16 KiB")
		_, err = c.Admin().WriteImport(t.Context(), &metav1.WriteImportRequest{Pieces: make([]*metav1.ImportPiece, 5000)})
		wantCode(t, err, codes.ResourceExhausted, "list elements")
		_, err = c.Admin().WriteImport(t.Context(), &metav1.WriteImportRequest{Pieces: []*metav1.ImportPiece{{Data: make([]byte, 4<<20)}}})
		wantCode(t, err, codes.NotFound, "volume 0")
		ctx := metadata.AppendToOutgoingContext(t.Context(), "filler", strings.Repeat("a", 1<<20))
		_, err = c.Admin().ListTargets(ctx, &metav1.ListTargetsRequest{})
		wantCode(t, err, codes.Internal, "header list size")
	})
}

// TestStreamEndsWithItsToken: a backup that is under way ends when its user is removed or gets another token.
func TestStreamEndsWithItsToken(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		etcd := etcdClient(t)
		for n := range 4 { // far more than the flow control window below
			noise := make([]byte, 512<<10)
			rand.Read(noise)
			must(etcd.Put(t.Context(), prefix+"filler/"+strconv.Itoa(n), string(must(metastore.Encode(noise))(t))))(t)
		}
		for name, revoke := range map[string]func(string){
			"removed": func(name string) { must(root.RemoveUser(t.Context(), &metav1.RemoveUserRequest{Name: name}))(t) },
			"replaced": func(name string) {
				must(root.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: name, Role: "admin", Replace: true}))(t)
			},
		} {
			options := append(newUser(t, root, name, "admin").DialOptions(trust.Metaserver), grpc.WithStaticStreamWindowSize(64<<10))
			conn := must(grpc.NewClient("passthrough:///"+d.address, options...))(t)
			t.Cleanup(func() { conn.Close() })
			ctx := metadata.AppendToOutgoingContext(t.Context(), metaclient.ProtocolKey, metaclient.Protocol)
			stream := must(metav1.NewAdminClient(conn).Backup(ctx, &metav1.BackupRequest{}))(t)
			_, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for revoke(name); err == nil; {
				_, err = stream.Recv()
			}
			if errors.Is(err, io.EOF) {
				t.Fatalf("the %s user got the whole backup", name)
			}
			wantCode(t, err, codes.Unauthenticated, "token")
		}
	})
}
