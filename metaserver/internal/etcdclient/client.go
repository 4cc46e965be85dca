package etcdclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
)

// attemptMax is the time without a response after which the client fails over to another member.
const attemptMax = time.Second

// aloneMax is the timeout of an attempt when there is only one member.
const aloneMax = 5 * time.Second

// doublingsMax limits how often the timeout of an attempt is doubled.
const doublingsMax = 3

// attemptPause is the time between two attempts of Do.
const attemptPause = 50 * time.Millisecond

// connectPause limits the backoff between attempts to connect to a member; gRPC's default grows to two minutes.
const connectPause = 500 * time.Millisecond

// Client sends calls to the members of one etcd cluster. It is safe for concurrent use.
type Client struct {
	o Options
	// members is replaced when the built-in etcd gets other voters (follow.go).
	members atomic.Pointer[members]
	whole   *clientv3.Client
	// turn, modulo the number of clients, selects the current member.
	turn    atomic.Uint64
	problem problem
	// machines maps a member's address to the machine id in its certificate, or to "" if it does not use TLS.
	machines sync.Map
	// builtin is the last survey of the built-in etcd, or nil.
	builtin atomic.Pointer[builtin]
}

// members are the endpoints that receive calls, and their clients. They are never modified.
type members struct {
	endpoints []string
	clients   []*clientv3.Client
}

func (m *Client) clients() []*clientv3.Client { return m.members.Load().clients }

// Endpoints returns the members that receive calls. The caller must not modify them.
func (m *Client) Endpoints() []string { return m.members.Load().endpoints }

// New returns a Client with one connection per endpoint. Each connects on its first call.
func New(o Options) (*Client, error) {
	m, all := &Client{o: o, problem: problem{log: o.Log}}, &members{endpoints: o.Endpoints}
	m.members.Store(all)
	for _, e := range o.Endpoints {
		c, err := m.connect(&o, e)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("etcd %s: %w", e, err), m.Close())
		}
		all.clients = append(all.clients, c)
	}
	var err error
	if m.whole, err = m.connect(&o, o.Endpoints...); err != nil {
		return nil, errors.Join(fmt.Errorf("etcd: %w", err), m.Close())
	}
	return m, nil
}

func (m *Client) connect(o *Options, endpoints ...string) (*clientv3.Client, error) {
	dial := []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: attemptPause, Multiplier: 1.6, Jitter: 0.2, MaxDelay: connectPause},
		MinConnectTimeout: 2 * time.Second,
	})}
	c := &connection{o: o, problem: &m.problem, machines: &m.machines, builtin: m.Builtin}
	dial = append(dial, c.options(endpoints[0])...)
	dial = append(dial, newLogin(o, &m.problem).options()...)
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialTimeout: 2 * time.Second,
		DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
		MaxUnaryRetries: uint(len(endpoints)), // if one member does not respond, try the next
		DialOptions:     dial,
		// etcd's client warns about each failed call; the metaserver logs the consequences itself.
		Logger: o.Log.Named("etcd").WithOptions(zap.IncreaseLevel(zapcore.ErrorLevel)),
	})
}

// Balanced returns a client that spreads its calls over the members. It is for maintenance, which can tolerate delays.
func (m *Client) Balanced() *clientv3.Client { return m.whole }

// Of returns a Client that wraps one or more etcd clients. Close closes them.
func Of(clients ...*clientv3.Client) *Client {
	m := &Client{}
	m.members.Store(&members{clients: clients})
	return m
}

// Close closes all connections.
func (m *Client) Close() error {
	var errs []error
	for _, c := range m.clients() {
		errs = append(errs, c.Close())
	}
	if m.whole != nil {
		errs = append(errs, m.whole.Close())
	}
	return errors.Join(errs...)
}

// Current returns the client of the member that currently receives the calls.
func (m *Client) Current() *clientv3.Client { return m.at(m.turn.Load()) }

func (m *Client) at(turn uint64) *clientv3.Client {
	clients := m.clients()
	return clients[turn%uint64(len(clients))]
}

// AttemptTimeout tracks the timeout for the attempts of one call. It starts at attemptMax, and doubles each time as
// many attempts as there are members have timed out. The zero value is for the first attempt.
type AttemptTimeout struct{ late int }

// Timeout returns the timeout for the next attempt.
func (m *Client) Timeout(p *AttemptTimeout) time.Duration {
	n := len(m.clients())
	if n == 1 {
		return aloneMax
	}
	return attemptMax << min(p.late/n, doublingsMax)
}

// After counts an attempt that ended with err.
func (p *AttemptTimeout) After(err error) {
	if code, _ := codeOf(err); code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) {
		p.late++
	}
}

// Once calls f with the current member's client and a context that expires after timeout. After attemptMax without a
// response, or after a transient error, subsequent calls go to another member.
func (m *Client) Once(ctx context.Context, timeout time.Duration, f func(context.Context, *clientv3.Client) error) error {
	turn := m.turn.Load()
	next := func() { m.turn.CompareAndSwap(turn, turn+1) }
	attempt, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	silent := time.AfterFunc(attemptMax, next)
	defer silent.Stop()
	err := f(attempt, m.at(turn))
	if transient(err) && ctx.Err() == nil {
		next()
	}
	return err
}

// All calls f concurrently with each member's client. It returns on the first success, or the first error that f itself
// produces. A rejection may concern only one member, so it is returned only if no other member succeeds within timeout. If
// no member responds, All returns the last error.
func (m *Client) All(ctx context.Context, timeout time.Duration, f func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	clients := m.clients()
	responses := make(chan error, len(clients))
	for _, c := range clients {
		wg.Go(func() { responses <- f(ctx, c) })
	}
	var err, refusal error
	for range clients {
		switch err = <-responses; {
		case Refused(err):
			refusal = err
		case !transient(err):
			return err
		}
	}
	return cmp.Or(refusal, err)
}

// Do calls f like Once, and retries until it gets a response or ctx is done.
func (m *Client) Do(ctx context.Context, f func(context.Context, *clientv3.Client) error) error {
	var p AttemptTimeout
	for {
		err := m.Once(ctx, m.Timeout(&p), f)
		if !transient(err) {
			return err
		}
		p.After(err)
		select {
		case <-ctx.Done():
			return err
		case <-time.After(attemptPause):
		}
	}
}
