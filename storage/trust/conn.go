package trust

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// handshakeMax bounds the time for the handshake of TLS.
	handshakeMax = 5 * time.Second
	// handshakeByte begins each connection with TLS.
	handshakeByte = 0x16
)

// Caller is the other end of a connection.
type Caller struct {
	Machine
	// Address is that of the other end, without port.
	Address string
	// Secure: the connection began with TLS. Without it there is no Machine.
	Secure bool
	// Refused is the reason why the certificate of the caller does not count, nil if it counts or if there is none.
	Refused error
}

// Certified tells whether the caller has shown a certificate that counts.
func (c *Caller) Certified() bool { return c.ID != "" && c.Refused == nil }

// Conn is a connection whose other end is known, as far as it shows itself. Close ends its use of the Identity.
type Conn struct {
	net.Conn // TLS or in the clear
	Caller   Caller

	tcp     net.Conn // below TLS
	records *records // nil in the clear
	id      *Identity
	under   *known            // the state by which the connection was made
	peer    *x509.Certificate // nil: none
	first   []byte            // bytes that were read before
	once    sync.Once
	err     error
}

func newConn(nc net.Conn, i *Identity, k *known) *Conn {
	host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	return &Conn{Conn: nc, Caller: Caller{Address: host}, tcp: nc, id: i, under: k}
}

// watched has the Identity end the connection when the state asks for that.
func (c *Conn) watched() *Conn {
	if c.id == nil {
		return c
	}
	c.id.conns.add(c)
	if c.id.now().ends(c, clock()) { // the state has changed during the handshake
		_ = c.Close()
	}
	return c
}

// tls returns the settings of both ends.
func (k *known) tls() *tls.Config {
	c := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		SessionTicketsDisabled:      true, // a ticket would come behind the answer to a hello
		DynamicRecordSizingDisabled: true,
	}
	if k.certificate != nil {
		c.Certificates = []tls.Certificate{*k.certificate}
	}
	return c
}

// Accept begins TLS if the caller does, and finds the machine of the caller by its certificate. It reads the first
// byte, so the connection needs a deadline. The connection stays the caller's if Accept fails.
func (i *Identity) Accept(nc net.Conn) (*Conn, error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(nc, first); err != nil {
		return nil, err
	}
	if first[0] == handshakeByte {
		i.refresh()
	}
	c := newConn(nc, i, i.now())
	switch {
	case first[0] != handshakeByte:
		c.first = first
		return c.watched(), nil
	case c.under.certificate == nil: // the caller goes on in the clear when the connection ends
		return nil, errors.New("trust: the caller speaks TLS, and this machine has no certificate yet")
	}
	c.records = &records{Conn: nc, from: io.MultiReader(bytes.NewReader(first), nc), answering: func() {}}
	config := c.under.tls()
	config.NextProtos = []string{"h2", "http/1.1"} // clients in other programs ask for them
	config.ClientAuth = tls.RequestClientCert      // it is judged below, so that the refusal is a sentence and no alert of TLS
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (_ *tls.Config, err error) {
		c.records.answering, err = i.turns.take()
		return nil, err
	}
	t := tls.Server(c.records, config)
	err := t.Handshake() //nolint:noctx // the deadline of the connection bounds it
	c.records.answering()
	switch {
	case errors.Is(err, errCrowded), errors.Is(err, os.ErrDeadlineExceeded), broken(err): // the caller was not judged
		return nil, err
	case err != nil:
		return nil, i.Refuse(&c.Caller, "TLS", fmt.Errorf("trust: the handshake has failed: %w", err))
	}
	c.Conn, c.Caller.Secure = t, true
	if chain := t.ConnectionState().PeerCertificates; len(chain) > 0 {
		c.peer = chain[0]
		c.Caller.Machine, c.Caller.Refused = c.under.judge(c.peer, clock())
	}
	return c.watched(), nil
}

// Dial connects to a machine with a role at address, HOST:PORT. It speaks TLS if the Identity knows an authority. Until
// the cluster is closed, it goes on in the clear with a machine that can not.
func (i *Identity) Dial(ctx context.Context, d *net.Dialer, address string, role Role) (*Conn, error) {
	i.refresh()
	k := i.now()
	for secure := k.trusts(); ; secure = false {
		nc, err := d.DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		c := newConn(nc, i, k)
		if secure {
			err = c.handshake(ctx, address, role)
		}
		if err == nil {
			return c.watched(), nil
		}
		_ = nc.Close() // nothing is lost with it
		if k.closed() || !errors.Is(err, ErrNoTLS) {
			return nil, err
		}
	}
}

// handshake begins TLS with a server.
func (c *Conn) handshake(ctx context.Context, address string, role Role) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeMax)
	defer cancel()
	config := c.under.tls()
	config.InsecureSkipVerify = true // VerifyConnection judges the certificate by the authorities of the cluster
	config.VerifyConnection = func(s tls.ConnectionState) (err error) {
		if c.Caller.Machine, err = c.under.judgeServer(s.PeerCertificates, clock(), role); err != nil {
			return &CertificateError{address, c.Caller.Name, err}
		}
		return nil
	}
	c.records = &records{Conn: c.tcp, from: c.tcp}
	t := tls.Client(c.records, config)
	switch err := t.HandshakeContext(ctx); {
	case err == nil:
	case c.records.spoke || ctx.Err() != nil || !notTLS(err):
		return fmt.Errorf("trust: %s: %w", address, err)
	default:
		return fmt.Errorf("the %s at %s %w: if its machine has no certificate of this cluster, give it one (docs/security.md)", role, address, ErrNoTLS)
	}
	chain := t.ConnectionState().PeerCertificates
	c.Conn, c.Caller.Secure, c.peer = t, true, chain[0]
	if c.under.pin != nil {
		c.id.met.Store(new(Sum(chain[1].Raw)))
	}
	return nil
}

// notTLS tells whether a handshake failed because the other end speaks no TLS.
func notTLS(err error) bool { return errors.As(err, new(tls.RecordHeaderError)) || broken(err) }

// broken tells whether the other end has ended a connection.
func broken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// ErrNoTLS marks the error of Dial in a closed cluster for an end that has no certificate.
var ErrNoTLS = errors.New("speaks no TLS")

// CertificateError tells that a server does not show the right certificate.
type CertificateError struct {
	address, machine string
	err              error
}

func (e *CertificateError) Error() string {
	return fmt.Sprintf("the machine %q at %s can not be trusted: %v", e.machine, e.address, e.err)
}
func (e *CertificateError) Unwrap() error { return e.err }

// Read returns the bytes that were read before first.
func (c *Conn) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// Unread has Read return b again, before everything else.
func (c *Conn) Unread(b []byte) { c.first = append(b[:len(b):len(b)], c.first...) }

// Clear returns the connection below TLS. Both ends use it from now on, after all that was sent has been read. Close closes c as before.
func (c *Conn) Clear() (*net.TCPConn, error) {
	tcp, ok := c.tcp.(*net.TCPConn)
	if !ok || len(c.first) > 0 {
		return nil, errors.New("trust: the connection can not go on in the clear")
	}
	return tcp, nil
}

// Close closes the connection.
func (c *Conn) Close() error {
	c.once.Do(func() {
		if c.id != nil {
			c.id.conns.drop(c)
		}
		c.err = c.tcp.Close()
	})
	return c.err
}
