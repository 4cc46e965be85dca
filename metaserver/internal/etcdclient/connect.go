package etcdclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// connection dials etcd members for gRPC, either with TLS and the configured certificate files, or with the machine's
// cluster identity. It ignores proxies set in the environment.
type connection struct {
	o        *Options
	problem  *problem
	machines *sync.Map // the Client's map
	builtin  func() bool
}

func (c *connection) options(endpoint string) []grpc.DialOption {
	if c.o.secure(endpoint) {
		return []grpc.DialOption{
			grpc.WithContextDialer(c.dialTCP),
			grpc.WithTransportCredentials(&handshaker{TransportCredentials: credentials.NewTLS(nil), connection: c}),
		}
	}
	return []grpc.DialOption{grpc.WithContextDialer(c.dial)}
}

func (c *connection) dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return c.o.Identity.DialTCP(ctx, &net.Dialer{}, address)
}

// dial tries TLS if this machine has a certificate. For an etcd that is not part of ashlar it falls back to plain text,
// even in a closed cluster. An etcd that has presented a certificate once must always do so; an empty marker file
// records that.
func (c *connection) dial(ctx context.Context, address string) (net.Conn, error) {
	if c.builtin() {
		return c.dialBuiltin(ctx, address)
	}
	nc, err := c.o.Identity.Dial(ctx, &net.Dialer{}, address, trust.Metaserver)
	mark := filepath.Join(c.o.Identity.Dir(), "etcd-"+url.PathEscape(address))
	if errors.Is(err, trust.ErrNoTLS) {
		if _, unmarked := os.Stat(mark); unmarked == nil {
			return nil, c.problem.report(fmt.Errorf("etcd %s closed the connection without presenting its certificate: check that it is running. "+
				"If an etcd without TLS has replaced it, remove %s", address, mark))
		}
		c.machines.Store(address, "")
		return c.dialTCP(ctx, address)
	}
	if refusal := new(trust.CertificateError); errors.As(err, &refusal) {
		return nil, c.problem.report(fmt.Errorf("%w. For an etcd that is not part of ashlar, write https://%s and set etcd-ca", err, address))
	}
	if err != nil {
		return nil, err
	}
	if before, _ := c.machines.Swap(address, nc.Caller.ID); before != nc.Caller.ID && nc.Caller.Secure {
		if err := trust.Mark(mark); err != nil {
			c.o.Log.Warn("cannot record that etcd uses TLS", zap.Error(err))
		}
	}
	return nc, nil
}

// dialBuiltin never falls back to plain text: the address may be an old one that another host has by now.
func (c *connection) dialBuiltin(ctx context.Context, address string) (net.Conn, error) {
	nc, err := c.o.Identity.DialTLS(ctx, &net.Dialer{}, address, trust.Metaserver)
	if err != nil {
		return nil, err
	}
	return nc, nil
}

// On returns the sorted addresses of the members that presented a machine's certificate. For an empty id, it returns
// the members that are reached without TLS. It returns nothing for members that the cluster manages.
func (m *Client) On(machine string) (addresses []string) {
	if m.Builtin() {
		return nil
	}
	for address, id := range m.machines.Range {
		if id == machine {
			addresses = append(addresses, address.(string))
		}
	}
	slices.Sort(addresses)
	return addresses
}

// handshaker is TLS transport credentials whose errors include a remedy.
type handshaker struct {
	credentials.TransportCredentials
	*connection
}

// Clone implements credentials.TransportCredentials.
func (h *handshaker) Clone() credentials.TransportCredentials { return h }

// ClientHandshake implements credentials.TransportCredentials.
func (h *handshaker) ClientHandshake(ctx context.Context, name string, nc net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config, err := h.o.tls()
	if err != nil {
		return nil, nil, h.problem.report(err)
	}
	secure, info, err := credentials.NewTLS(config).ClientHandshake(ctx, name, nc)
	if err != nil {
		return nil, nil, h.problem.report(h.explain(err, name))
	}
	return &verifiedConn{secure, h.connection, name}, info, nil
}

// verifiedConn is a connection whose server may still reject this machine's certificate, which TLS 1.3 reports after
// the handshake.
type verifiedConn struct {
	net.Conn
	*connection
	name string
}

// Read implements net.Conn.
func (j *verifiedConn) Read(b []byte) (int, error) {
	n, err := j.Conn.Read(b)
	if alert(err) {
		err = j.problem.report(j.explain(err, j.name))
	}
	return n, err
}

// alertMax limits the time spent reading the reason for a failed write.
const alertMax = 200 * time.Millisecond

// Write implements net.Conn. A write may hit the closed connection before a read has seen the TLS alert, and gRPC then
// stops reading, so Write looks for the alert itself.
func (j *verifiedConn) Write(b []byte) (int, error) {
	n, err := j.Conn.Write(b)
	if err != nil && j.SetReadDeadline(time.Now().Add(alertMax)) == nil {
		if _, reason := io.Copy(io.Discard, j); alert(reason) {
			return n, reason
		}
	}
	return n, err
}

// alert reports whether err is a TLS alert from the peer.
func alert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// explain adds a remedy to a TLS error.
func (c *connection) explain(err error, name string) error {
	var foreign x509.UnknownAuthorityError
	var other x509.HostnameError
	var invalid x509.CertificateInvalidError
	err = fmt.Errorf("etcd %s: %w", name, err)
	switch {
	case errors.As(err, &foreign) && c.o.CA == "":
		return fmt.Errorf("%w: set etcd-ca to a file with the certificate of that authority", err)
	case errors.As(err, &foreign):
		return fmt.Errorf("%w: %s (etcd-ca) does not contain that authority", err, c.o.CA)
	case errors.As(err, &other):
		return fmt.Errorf("%w: use a name from the certificate in the etcd setting, or give etcd a certificate for this name", err)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && time.Now().Before(invalid.Cert.NotBefore):
		return fmt.Errorf("%w: set the clock of this machine", err)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w: give etcd a new certificate, or set the clock of this machine if it is wrong", err)
	case errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Errorf("%w: etcd does not use TLS at this address: write http://%s", err, name)
	case alert(err) && c.o.Cert == "":
		return fmt.Errorf("%w: etcd requires a client certificate: set etcd-cert and etcd-key", err)
	case alert(err):
		return fmt.Errorf("%w: etcd rejects the certificate in %s (etcd-cert): check that it is still valid and that etcd trusts its authority", err, c.o.Cert)
	}
	return err
}
