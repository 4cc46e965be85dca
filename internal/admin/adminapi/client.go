package adminapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// Fingerprint returns the hex-encoded SHA-256 of a DER certificate.
func Fingerprint(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return hex.EncodeToString(sum[:])
}

// errFingerprint aborts a connection to a server whose certificate does not match the fingerprint.
var errFingerprint = errors.New("the console's certificate does not match the fingerprint")

// Dial returns a client whose calls go to the console at address. token may be empty. If fingerprint is set, the
// console's certificate must match it; otherwise this machine must trust the certificate. The client uses the
// environment's HTTP proxy, as a browser does.
func Dial(address, token, fingerprint string) (*metaclient.Client, error) {
	c, hostPort, err := newClient(address, token, fingerprint, 0, http.ProxyFromEnvironment)
	if err != nil {
		return nil, err
	}
	return dialThrough([]string{hostPort}, c.invoke)
}

// dialThrough returns a client that passes each attempt of a call to invoke.
func dialThrough(addresses []string, invoke grpc.UnaryClientInterceptor) (*metaclient.Client, error) {
	return metaclient.Dial(addresses, metaclient.Options{
		AttemptTimeout: metaclient.AdminTimeout, // the console tries the metaservers in turn
		DialOptions:    []grpc.DialOption{grpc.WithUnaryInterceptor(invoke), grpc.WithStreamInterceptor(noStream)},
	})
}

// newClient returns the client for one console, and the console's HOST:PORT. Unless it is 0, connectMax bounds connecting,
// and then the TLS handshake. proxy may be nil.
func newClient(address, token, fingerprint string, connectMax time.Duration, proxy func(*http.Request) (*url.URL, error)) (*client, string, error) {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http":
		return nil, "", fmt.Errorf("%q is not the address of a console, such as https://console.example.com:7490", address)
	case u.Scheme == "http" && !network.IsLoopback(u.Hostname()):
		return nil, "", fmt.Errorf("%s is on another machine: use https", address)
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if fingerprint != "" {
		secure.InsecureSkipVerify = true // VerifyConnection checks the certificate
		secure.VerifyConnection = func(s tls.ConnectionState) error {
			if !strings.EqualFold(Fingerprint(s.PeerCertificates[0].Raw), strings.ReplaceAll(fingerprint, ":", "")) {
				return errFingerprint
			}
			return nil
		}
	}
	c := &client{base: strings.TrimSuffix(u.String(), "/"), token: token, http: &http.Client{
		Transport: &http.Transport{
			TLSClientConfig: secure, Proxy: proxy, DisableKeepAlives: true,
			DialContext: network.HTTPDialer(&net.Dialer{Timeout: connectMax}), TLSHandshakeTimeout: connectMax,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	port := cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	return c, net.JoinHostPort(u.Hostname(), port), nil
}

// ErrStream is returned for streaming calls, which require a direct connection to a metaserver.
var ErrStream = status.Error(codes.FailedPrecondition, "this command does not work through a console: run it with --meta or a context")

func noStream(context.Context, *grpc.StreamDesc, *grpc.ClientConn, string, grpc.Streamer, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, ErrStream
}

type client struct {
	base, token string
	http        *http.Client
	// refusedBlocks is the size of a WriteImport that a proxy has refused as too large, or 0.
	refusedBlocks atomic.Int64
}

// invoke sends a call over HTTP instead of gRPC.
func (c *client) invoke(ctx context.Context, method string, request, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	name := ""
	if md, _ := metadata.FromOutgoingContext(ctx); len(md[metaclient.RequestKey]) > 0 {
		name = md[metaclient.RequestKey][0]
	}
	if q, ok := request.(*metav1.WriteImportRequest); ok {
		return c.writeImport(ctx, name, q, reply)
	}
	return c.post(ctx, method, name, request, reply)
}

// post sends one HTTP request. name is the request name, and may be empty.
func (c *client) post(ctx context.Context, method, name string, request, reply any) error {
	body, err := proto.Marshal(request.(proto.Message))
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.base+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", asProto)
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	if name != "" {
		r.Header.Set(metaclient.RequestKey, name)
	}
	resp, err := c.http.Do(r)
	if err == nil {
		defer resp.Body.Close() //nolint:errcheck // only read from
		body, err = io.ReadAll(io.LimitReader(resp.Body, responseMax))
	}
	switch {
	case errors.Is(err, errFingerprint), errors.As(err, new(*tls.CertificateVerificationError)):
		return status.Errorf(codes.PermissionDenied, "%v: pass --api-fingerprint with the fingerprint that the console prints at startup", errors.Unwrap(err))
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case err != nil:
		return status.Error(codes.Unavailable, err.Error())
	case resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == asProto:
		changed.Of(ctx).Read(resp.Header.Values(changed.Key))
		return proto.Unmarshal(body, reply.(proto.Message))
	}
	return c.responseError(resp, body)
}

// responseError returns the error for a response without a result. One without a Connect body usually comes from a proxy.
func (c *client) responseError(resp *http.Response, body []byte) error {
	var f ErrorBody
	_ = json.Unmarshal(body, &f) // without a known code, the response is not from a console
	for code, known := range httpErrors {
		if known.name == f.Code {
			return withAdvice(status.New(code, f.Message), f.Advice)
		}
	}
	switch resp.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return status.Errorf(codes.Unavailable, "HTTP status %s", resp.Status)
	case http.StatusRequestEntityTooLarge:
		return errTooLarge
	case http.StatusUnauthorized:
		return status.Errorf(codes.Unauthenticated, "%s returned %s: a proxy in front of the console must forward the Authorization header", c.base, resp.Status)
	case http.StatusForbidden:
		return status.Errorf(codes.PermissionDenied, "%s returned %s: check the access rules of the proxy in front of the console", c.base, resp.Status)
	}
	return status.Errorf(codes.Unknown, "%s returned %s: check that it is an ashlar console", c.base, resp.Status)
}
