package bucket

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// limits bound the retries of one request.
type limits struct {
	// attempts is their number. connectAttempts of them may fail to connect.
	attempts, connectAttempts int
	// backoff doubles after each attempt, up to backoffMax.
	backoff, backoffMax time.Duration
	// stall is how long an attempt may go without sending or receiving a byte. It doubles after each of at most stalls
	// such attempts, so that an overloaded server can finish. An attempt that makes progress has no time limit.
	stall  time.Duration
	stalls int
}

var defaultLimits = limits{
	attempts: 8, connectAttempts: 3, backoff: 100 * time.Millisecond, backoffMax: 5 * time.Second, stall: 30 * time.Second, stalls: 3,
}

const (
	connectTimeout = 10 * time.Second
	// unsentMax limits what waits in the socket. Otherwise a slow uplink would look stalled while megabytes drain.
	unsentMax = 128 << 10
	// replyMax limits a reply that is not an object.
	replyMax = 16 << 20
)

// newTransport uses HTTP/1.1, because parallel connections are faster than one HTTP/2 connection. c must be valid.
func newTransport(c Config) *http.Transport {
	dialer := &net.Dialer{Timeout: connectTimeout, Control: func(_, _ string, conn syscall.RawConn) error {
		return conn.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentMax) // works without it
		})
	}}
	t := &http.Transport{
		DialContext:           network.HTTPDialer(dialer),
		TLSClientConfig:       &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout:   defaultLimits.stall,
		ExpectContinueTimeout: time.Second,
		MaxIdleConnsPerHost:   64,
		IdleConnTimeout:       15 * time.Second,
		DisableCompression:    true,
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, r *http.Response) error {
			if r.StatusCode == http.StatusOK {
				return nil
			}
			return &reply{status: r.StatusCode, fromProxy: true}
		},
	}
	if len(c.CAPEM) > 0 {
		pool, err := x509.SystemCertPool()
		if err != nil {
			pool = x509.NewCertPool()
		}
		pool.AppendCertsFromPEM(c.CAPEM)
		t.TLSClientConfig.RootCAs = pool
	}
	if c.ProxySecret != "" {
		t.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(c.ProxySecret) }
	}
	return t
}

var errStalled = errors.New("the server has stopped responding")

// retry calls f until it succeeds, fails in a way that a retry does not fix, or reaches a limit.
func (b *s3Bucket) retry(ctx context.Context, verb, name string, f func(context.Context, *attempt) error) error {
	left := b.limits
	var last *failure
	for ctx.Err() == nil {
		err := b.try(ctx, left.stall, f)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			break
		}
		last = b.explain(err)
		left.attempts--
		if errors.Is(err, errStalled) {
			left.stalls--
			left.stall = 2 * left.stall
		} else if connectError(err) != nil {
			left.connectAttempts--
		}
		callerRetries := errors.Is(last, ErrUnreadable) && !retriesReads(ctx)
		if !last.retry || callerRetries || min(left.attempts, left.stalls, left.connectAttempts) == 0 {
			return fmt.Errorf("%s %s: %w", verb, b.url(name), last)
		}
		observeRetry(ctx, fmt.Errorf("%s %s: %w", verb, b.url(name), last))
		_ = wait.Sleep(ctx, left.backoff/2+rand.N(left.backoff/2))
		left.backoff = min(2*left.backoff, left.backoffMax)
	}
	if last != nil {
		return fmt.Errorf("%s %s: %s (%w)", verb, b.url(name), last.text, context.Cause(ctx))
	}
	return fmt.Errorf("%s %s: %w", verb, b.url(name), context.Cause(ctx))
}

func (b *s3Bucket) try(ctx context.Context, stall time.Duration, f func(context.Context, *attempt) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a := &attempt{transport: b.transport, stall: stall, watchdog: time.AfterFunc(stall, func() { cancel(errStalled) })}
	defer a.watchdog.Stop()
	err := f(ctx, a)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// attempt is the SDK's HTTP client during one attempt. It follows no redirect.
type attempt struct {
	transport http.RoundTripper
	stall     time.Duration
	watchdog  *time.Timer
	// streaming means that the caller reads the body of a successful reply.
	streaming bool
}

func (a *attempt) use(o *s3.Options) { o.HTTPClient = a }

// Do implements s3.HTTPClient. It returns an error reply as a *reply.
func (a *attempt) Do(req *http.Request) (*http.Response, error) {
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = &progress{req.Body, a}
	}
	resp, err := a.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	a.watchdog.Reset(a.stall)
	body := &progress{resp.Body, a}
	success := resp.StatusCode/100 == 2
	if success && req.Method == http.MethodGet && resp.Header.Get("ETag") == "" && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		_ = body.Close()
		return nil, final(nil, "the endpoint sent a web page; use the address of the S3 API, not of the server's console")
	}
	if success && a.streaming {
		resp.Body = body
		return resp, nil
	}
	defer func() { _ = body.Close() }()
	data, err := io.ReadAll(io.LimitReader(body, replyMax))
	switch {
	case err != nil:
		return nil, err
	case !success:
		r := parseReply(resp, data)
		r.listing = req.URL.Query().Has("list-type")
		return nil, r
	case len(data) == replyMax:
		return nil, final(nil, "the reply is too large; check the endpoint")
	}
	resp.Body = io.NopCloser(bytes.NewReader(data))
	return resp, nil
}

// progress restarts the watchdog whenever a body moves.
type progress struct {
	io.ReadCloser
	attempt *attempt
}

func (p *progress) Read(buf []byte) (int, error) {
	n, err := p.ReadCloser.Read(buf)
	if n > 0 {
		p.attempt.watchdog.Reset(p.attempt.stall)
	}
	return n, err
}
