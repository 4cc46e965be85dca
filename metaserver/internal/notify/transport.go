package notify

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
)

// replyMax bounds what is read from a receiver, in bytes.
const replyMax = 256 << 10

// send delivers a message over the network.
func send(ctx context.Context, s *Settings, secrets Secrets, m *message) error {
	if s.Email != nil {
		return sendMail(ctx, s.Email, secrets.Password, s.CA, m)
	}
	return post(ctx, secrets, s.CA, m)
}

// tlsConfig returns the settings for a connection to a receiver. An empty ca means the system's authorities.
func tlsConfig(host, ca string) *tls.Config {
	c := &tls.Config{ServerName: host, MinVersion: tls.VersionTLS12}
	if ca != "" {
		c.RootCAs = x509.NewCertPool()
		c.RootCAs.AppendCertsFromPEM([]byte(ca))
	}
	return c
}

// describe returns the reason for a failed connection. It never uses the error's text, which may quote the URL or the
// receiver's reply.
func describe(ctx context.Context, err error) error {
	var errno syscall.Errno
	var op *net.OpError
	switch {
	case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("the receiver did not respond in time")
	case errors.As(err, new(*net.DNSError)):
		return errors.New("the host name cannot be resolved on the active metaserver")
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errors.New("the receiver's certificate is signed by an unknown authority: add the channel with that authority's certificate (--ca-file)")
	case errors.As(err, new(x509.HostnameError)):
		return errors.New("the receiver's certificate is for another host name")
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("the receiver's certificate has expired or is invalid")
	case errors.As(err, new(tls.RecordHeaderError)) || errors.Is(err, http.ErrSchemeMismatch):
		return errors.New("the receiver does not use TLS on this port")
	case errors.As(err, &op) && op.Op == "remote error":
		return errors.New("the receiver refused the TLS handshake")
	case errors.As(err, &errno):
		return errors.New("the connection failed: " + errno.Error())
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the receiver closed the connection")
	}
	return errors.New("the receiver's reply is not valid in this protocol: check the address and the port")
}
