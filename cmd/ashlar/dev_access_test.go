package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// callWith makes a gRPC call without credentials and with an empty request.
func callWith(t *testing.T, dial dialFunc, address, method string) codes.Code {
	t.Helper()
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return dial(ctx, "tcp", address) }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "ashlar-protocol", "1")
	return status.Code(conn.Invoke(ctx, method, &emptypb.Empty{}, &emptypb.Empty{}))
}

// showsDemo reports whether a request to the console returns the name of the volume.
func showsDemo(t *testing.T, dial dialFunc, method, url string) bool {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	response, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(body), "demo")
}

// TestDevIsPrivate: each port of "ashlar dev" serves its own user without a token, and no other user. The target that allows every
// initiator does not reach the network unasked.
func TestDevIsPrivate(t *testing.T) {
	testenv.Slow(t)
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	if !t.Run("other user", func(t *testing.T) { checkOtherUser(t, dir) }) {
		return
	}
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	args := devAt(t, dir)
	args[len(args)-1] = strings.Replace(args[len(args)-1], "127.0.0.1", "0.0.0.0", 1) // the portal
	out, err := program(ctx, args...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "add --allow-any-host") {
		t.Errorf("with a portal on the network: %v: %s", err, out)
	}
}

func checkOtherUser(t *testing.T, dir string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	t.Cleanup(cancel)
	meta := netip.MustParseAddrPort(startKept(ctx, t, dir, nil).Meta)
	at := func(offset uint16) string { return netip.AddrPortFrom(meta.Addr(), meta.Port()+offset).String() }

	own, other := new(net.Dialer).DialContext, testenv.DialAsOtherUser
	for _, c := range []struct {
		address, method string
		refusal         codes.Code
	}{
		{at(0), metav1.Admin_ListVolumes_FullMethodName, codes.Unauthenticated},
		{at(0), metav1.Admin_ListRepositories_FullMethodName, codes.Unauthenticated},
		{at(10), "/" + etcdserverpb.Maintenance_ServiceDesc.ServiceName + "/Status", codes.Unavailable},
		{at(20), chunkv1.Versions_ReadVersion_FullMethodName, codes.Unauthenticated},
	} {
		if got := callWith(t, own, c.address, c.method); got == c.refusal {
			t.Errorf("%s as the own user: %v", c.method, got)
		}
		if got := callWith(t, other, c.address, c.method); got != c.refusal {
			t.Errorf("%s as another user: %v", c.method, got)
		}
	}
	for path, method := range map[string]string{"/volumes": http.MethodGet, metav1.Admin_ListVolumes_FullMethodName: http.MethodPost} {
		url := "http://" + at(90) + path
		if !showsDemo(t, own, method, url) || showsDemo(t, other, method, url) {
			t.Errorf("%s does not serve exactly the own user", path)
		}
	}
}
