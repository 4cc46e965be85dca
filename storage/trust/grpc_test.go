package trust_test

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// serve runs a server of gRPC that knows no method by itself, and returns its address.
func serve(t *testing.T, id *trust.Identity) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(append(id.Interceptors(), id.ServerOption())...)
	metav1.RegisterNodeServer(s, metav1.UnimplementedNodeServer{})
	go s.Serve(l) //nolint:errcheck // it ends with the test
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

// TestCalls: a call gets to its method only with the right, and a refusal says the remedy. Unimplemented is the answer of the method.
func TestCalls(t *testing.T) {
	closed := trusttest.New(t, metav1.Access_ACCESS_CLOSED)
	mixed := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	toClosed := serve(t, closed.Machine(t, trust.Metaserver))
	toMixed := serve(t, mixed.Machine(t, trust.Metaserver))
	toOpen := serve(t, nil)
	clear := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	pool := x509.NewCertPool()
	pool.AddCert(closed.Authority.Certificate)
	standard := []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: pool, ServerName: trust.DNSName(trust.Metaserver, closed.ID),
	}))}
	for _, c := range []struct {
		name, address string
		options       []grpc.DialOption
		want          codes.Code
		text          string
	}{
		{"a gateway", toClosed, closed.Machine(t, trust.Gateway).DialOptions(trust.Metaserver), codes.Unimplemented, ""},
		{"a chunkserver", toClosed, closed.Machine(t, trust.Chunkserver).DialOptions(trust.Metaserver), codes.PermissionDenied, "gateway"},
		{"a program in the clear", toClosed, clear, codes.Unauthenticated, "ashlar machine join"},
		{"a program with TLS and no certificate", toClosed, standard, codes.Unauthenticated, "ashlar machine join"},
		{"a program in the clear, mixed", toMixed, clear, codes.Unimplemented, ""},
		{"a chunkserver, mixed", toMixed, mixed.Machine(t, trust.Chunkserver).DialOptions(trust.Metaserver), codes.Unimplemented, ""},
		{"a machine with a certificate, open", toOpen, mixed.Machine(t, trust.Gateway).DialOptions(trust.Metaserver), codes.Unimplemented, ""},
		{"a machine of another cluster", toClosed, mixed.Machine(t, trust.Gateway).DialOptions(trust.Metaserver), codes.Unavailable, "another cluster"},
	} {
		conn, err := grpc.NewClient("passthrough:///"+c.address, c.options...)
		if err != nil {
			t.Fatal(err)
		}
		_, err = metav1.NewNodeClient(conn).Attach(t.Context(), &metav1.AttachRequest{})
		if status.Code(err) != c.want || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, want %v with %q", c.name, err, c.want, c.text)
		}
		_ = conn.Close()
	}
}
