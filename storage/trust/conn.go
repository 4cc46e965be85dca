package trust

import (
	"bytes"
	"cmp"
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

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
)

const (
	// handshakeMax bounds the TLS handshake.
	handshakeMax = 5 * time.Second
	// handshakeByte is the first byte of every TLS connection.
	handshakeByte = 0x16
)

// Caller is the other end of a connection.
type Caller struct {
	Machine
	// Address is the caller's address, without the port.
	Address string
	// Secure means that the connection started with TLS. Otherwise Machine is zero.
	Secure bool
	// Refused is why the caller's certificate was rejected. It is nil if the certificate is valid or there is none.
	Refused error
	// Stranger means that the cluster is private (MakePrivate), and the caller is another user or on another machine.
	Stranger bool
}

// Certified reports whether the caller has presented a valid certificate.
func (c *Caller) Certified() bool { return c.ID != "" && c.Refused == nil }

// Conn is a connection together with whatever identity its peer presented. Close unregisters it from the Identity.
type Conn struct {
	net.Conn // TLS or plaintext
	Caller   Caller

	tcp     net.Conn      // below TLS
	records *records      // nil without TLS
	cipher  *recordCipher // nil until Detach
	secrets trafficSecrets
	dialed  bool // this end is the client of TLS
	id      *Identity
	under   *known            // the state when the connection was made
	peer    *x509.Certificate // nil: none
	first   []byte            // bytes that were read ahead
	once    sync.Once
	err     error
}

func newConn(nc net.Conn, i *Identity, k *known) *Conn {
	host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	return &Conn{Conn: nc, Caller: Caller{Address: host}, tcp: nc, id: i, under: k}
}

// watched registers the connection with the Identity, which closes it when a new state requires that.
func (c *Conn) watched() *Conn {
	if c.id == nil {
		return c
	}
	c.id.conns.add(c)
	if c.id.now().ends(c, c.id.Now()) { // the state has changed during the handshake
		_ = c.Close()
	}
	return c
}

// tls returns the TLS configuration that both ends share.
func (k *known) tls() *tls.Config {
	c := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		SessionTicketsDisabled:      true, // a ticket would arrive after the answer to a hello
		DynamicRecordSizingDisabled: true,
	}
	if k.certificate != nil {
		c.Certificates = []tls.Certificate{*k.certificate}
	}
	return c
}

// Accept performs a TLS handshake if the caller starts one, and identifies the caller's machine by its certificate. It
// reads the first byte, so nc needs a deadline. It does not close nc on failure. If the caller is a probe of the network,
// Accept serves it and fails.
func (i *Identity) Accept(nc net.Conn) (*Conn, error) {
	if err := i.checkLocal(nc); err != nil {
		return nil, err
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(nc, first); err != nil {
		return nil, err
	}
	if first[0] == probe.FirstByte {
		return nil, cmp.Or(probe.Respond(nc), io.EOF)
	}
	if first[0] == handshakeByte {
		i.refresh()
	}
	c := newConn(nc, i, i.now())
	switch {
	case first[0] != handshakeByte:
		c.first = first
		c.Caller.Stranger = i.isStranger(nc)
		return c.watched(), nil
	case c.under.certificate == nil: // the caller falls back to plaintext when the connection closes
		return nil, errors.New("trust: the caller uses TLS, but this machine has no certificate yet")
	}
	c.records = &records{Conn: nc, from: io.MultiReader(bytes.NewReader(first), nc), answering: func() {}}
	config := c.under.tls()
	config.KeyLogWriter = &c.secrets
	config.NextProtos = []string{"h2", "http/1.1"} // third-party clients require these
	config.ClientAuth = tls.RequestClientCert      // verified below, so that the caller gets a message and not a TLS alert
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (_ *tls.Config, err error) {
		c.records.answering, err = i.turns.take()
		return nil, err
	}
	t := tls.Server(c.records, config)
	err := t.Handshake() //nolint:noctx // the deadline of the connection bounds it
	c.records.answering()
	switch {
	case errors.Is(err, errTooManyHandshakes), errors.Is(err, os.ErrDeadlineExceeded), broken(err): // the caller was not checked
		return nil, err
	case err != nil:
		return nil, i.Refuse(&c.Caller, "TLS", fmt.Errorf("trust: handshake failed: %w", err))
	}
	c.records.established()
	c.Conn = t
	c.Caller.Secure = true
	if chain := t.ConnectionState().PeerCertificates; len(chain) > 0 {
		c.peer = chain[0]
		c.Caller.Machine, c.Caller.Refused = c.under.judge(c.peer, c.id.Now())
	}
	c.Caller.Stranger = !c.Caller.Certified() && i.isStranger(nc)
	return c.watched(), nil
}

// Dial connects to a machine with the given role at address, HOST:PORT. It uses TLS if the Identity knows a certificate
// authority. Unless the cluster is closed, it falls back to plaintext if the machine does not support TLS.
func (i *Identity) Dial(ctx context.Context, d *net.Dialer, address string, role Role) (*Conn, error) {
	return i.DialOver(ctx, func() (net.Conn, error) { return i.DialTCP(ctx, d, address) }, address, role)
}

// DialOver is like Dial, but gets its connections from open. address appears only in errors.
func (i *Identity) DialOver(ctx context.Context, open func() (net.Conn, error), address string, role Role) (*Conn, error) {
	return i.dial(ctx, open, address, role, true)
}

// DialTLS is like Dial, but an Identity that knows a certificate authority never falls back to plaintext. It is for
// learned addresses, which may belong to another cluster by now.
func (i *Identity) DialTLS(ctx context.Context, d *net.Dialer, address string, role Role) (*Conn, error) {
	return i.dial(ctx, func() (net.Conn, error) { return i.DialTCP(ctx, d, address) }, address, role, false)
}

func (i *Identity) dial(ctx context.Context, open func() (net.Conn, error), address string, role Role, fallBack bool) (*Conn, error) {
	i.refresh()
	k := i.now()
	if i != nil && i.private && role == Chunkserver { // another user may listen on the port of one that is down
		fallBack = false
	}
	for secure := k.trusts(); ; secure = false {
		nc, err := open()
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
		_ = nc.Close() // the error is irrelevant
		if k.closed() || !fallBack || !errors.Is(err, ErrNoTLS) {
			return nil, err
		}
	}
}

// DialTCP opens a plain connection to address. Dial and DialTLS use it too.
func (i *Identity) DialTCP(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	if i != nil && i.dialer != nil {
		return i.dialer(ctx, d, address)
	}
	return network.Dial(ctx, d, address)
}

// SetDialer replaces the function with which the Identity opens connections. Call it before any other method.
func (i *Identity) SetDialer(dial func(ctx context.Context, d *net.Dialer, address string) (net.Conn, error)) {
	i.dialer = dial
}

// handshake performs the client side of the TLS handshake.
func (c *Conn) handshake(ctx context.Context, address string, role Role) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeMax)
	defer cancel()
	config := c.under.tls()
	config.KeyLogWriter = &c.secrets
	config.InsecureSkipVerify = true // VerifyConnection checks the certificate against the cluster's authorities
	config.VerifyConnection = func(s tls.ConnectionState) (err error) {
		if c.Caller.Machine, err = c.under.judgeServer(s.PeerCertificates, c.id.Now(), role); err != nil {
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
		return fmt.Errorf("the %s at %s %w: if its machine has no certificate of this cluster, give it one (docs/reference/manual-setup.md)", role, address, ErrNoTLS)
	}
	chain := t.ConnectionState().PeerCertificates
	c.records.established()
	c.Conn, c.dialed = t, true
	c.Caller.Secure = true
	c.peer = chain[0]
	if c.under.pin != nil {
		c.id.met.Store(new(Sum(chain[1].Raw)))
	}
	return nil
}

// notTLS reports whether a handshake failed because the peer does not use TLS.
func notTLS(err error) bool { return errors.As(err, new(tls.RecordHeaderError)) || broken(err) }

// broken reports whether the peer has closed the connection.
func broken(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// ErrNoTLS is wrapped in the error that Dial returns in a closed cluster for a peer without a certificate.
var ErrNoTLS = errors.New("does not use TLS")

// CertificateError reports that a server did not present an acceptable certificate.
type CertificateError struct {
	address, machine string
	err              error
}

func (e *CertificateError) Error() string {
	return fmt.Sprintf("the machine %q at %s cannot be trusted: %v", e.machine, e.address, e.err)
}
func (e *CertificateError) Unwrap() error { return e.err }

// Read implements net.Conn. It first returns any bytes that were read ahead.
func (c *Conn) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	if c.cipher != nil {
		return c.cipher.Read(b)
	}
	return c.Conn.Read(b)
}

// Unread pushes b back, so that Read returns it next.
func (c *Conn) Unread(b []byte) { c.first = append(b[:len(b):len(b)], c.first...) }

var errNoPlaintext = errors.New("trust: the connection cannot switch to plaintext")

// Socket returns the connection underneath TLS. Both ends may switch to it once everything sent over TLS has been
// read. Keep using c.Close to close it.
func (c *Conn) Socket() (network.Conn, error) {
	socket, ok := c.tcp.(network.Conn)
	if !ok || len(c.first) > 0 {
		return nil, errNoPlaintext
	}
	return socket, nil
}

// Clear is like Socket, but fails unless the connection is a *net.TCPConn.
func (c *Conn) Clear() (*net.TCPConn, error) {
	tcp, ok := c.tcp.(*net.TCPConn)
	if !ok || len(c.first) > 0 {
		return nil, errNoPlaintext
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
