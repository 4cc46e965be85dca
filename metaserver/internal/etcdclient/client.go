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

// attemptMax is the time without an answer after which another member is asked.
const attemptMax = time.Second

// aloneMax bounds an attempt when there is no other member to ask.
const aloneMax = 5 * time.Second

// doublingsMax bounds how often the time for an attempt is doubled.
const doublingsMax = 3

// attemptPause is the time between two attempts of Do.
const attemptPause = 50 * time.Millisecond

// connectPause bounds the pause between two attempts to connect to a member; by default it grows to two minutes.
const connectPause = 500 * time.Millisecond

// Client sends calls to the members of one etcd. It is safe for use by several goroutines.
type Client struct {
	clients []*clientv3.Client
	whole   *clientv3.Client
	// turn, modulo the number of clients, is the member to ask.
	turn    atomic.Uint64
	problem problem
	// machines has, by address, the id of the machine that a member has shown; empty: it speaks no TLS.
	machines sync.Map
}

// New makes a client for each endpoint. A client connects at its first call.
func New(o Options) (*Client, error) {
	m := &Client{problem: problem{log: o.Log}}
	for _, e := range o.Endpoints {
		c, err := m.connect(&o, e)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("etcd %s: %w", e, err), m.Close())
		}
		m.clients = append(m.clients, c)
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
	c := &connection{o: o, problem: &m.problem, machines: &m.machines}
	dial = append(dial, c.options(endpoints[0])...)
	dial = append(dial, newLogin(o, &m.problem).options()...)
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialTimeout: 2 * time.Second,
		DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
		MaxUnaryRetries: uint(len(endpoints)), // a call that one member does not answer goes to the next one
		DialOptions:     dial,
		// etcd's client warns of each lost call; the metaserver logs the consequences itself.
		Logger: o.Log.Named("etcd").WithOptions(zap.IncreaseLevel(zapcore.ErrorLevel)),
	})
}

// Balanced returns a client that spreads its calls over the members. It is for the upkeep of etcd, which can wait.
func (m *Client) Balanced() *clientv3.Client { return m.whole }

// Of makes a Client of one or more clients. Close closes them.
func Of(clients ...*clientv3.Client) *Client { return &Client{clients: clients} }

// Close ends all connections.
func (m *Client) Close() error {
	var errs []error
	for _, c := range m.clients {
		errs = append(errs, c.Close())
	}
	if m.whole != nil {
		errs = append(errs, m.whole.Close())
	}
	return errors.Join(errs...)
}

// Current returns the client of the member that gets the calls at present.
func (m *Client) Current() *clientv3.Client { return m.at(m.turn.Load()) }

func (m *Client) at(turn uint64) *clientv3.Client { return m.clients[turn%uint64(len(m.clients))] }

// AttemptTimeout is the time for the attempts at one call. It begins with attemptMax, and doubles whenever as many attempts
// as there are members have timed out. The zero value is for the first attempt.
type AttemptTimeout struct{ late int }

// Timeout returns the longest time for the next attempt.
func (m *Client) Timeout(p *AttemptTimeout) time.Duration {
	if len(m.clients) == 1 {
		return aloneMax
	}
	return attemptMax << min(p.late/len(m.clients), doublingsMax)
}

// After counts an attempt that ended with err.
func (p *AttemptTimeout) After(err error) {
	if code, _ := codeOf(err); code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) {
		p.late++
	}
}

// Once calls f with the client of one member and a context that ends after most. After attemptMax without an answer,
// or after a passing error, the next call goes to another member.
func (m *Client) Once(ctx context.Context, most time.Duration, f func(context.Context, *clientv3.Client) error) error {
	turn := m.turn.Load()
	next := func() { m.turn.CompareAndSwap(turn, turn+1) }
	attempt, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	silent := time.AfterFunc(attemptMax, next)
	defer silent.Stop()
	err := f(attempt, m.at(turn))
	if transient(err) && ctx.Err() == nil {
		next()
	}
	return err
}

// All calls f with the client of each member concurrently. It returns at the first success, or error of f itself. A
// refusal may concern one member only, so it is returned only if no other member succeeds within most. Without any
// response All returns the last error.
func (m *Client) All(ctx context.Context, most time.Duration, f func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	answers := make(chan error, len(m.clients))
	for _, c := range m.clients {
		wg.Go(func() { answers <- f(ctx, c) })
	}
	var err, refusal error
	for range m.clients {
		switch err = <-answers; {
		case Refused(err):
			refusal = err
		case !transient(err):
			return err
		}
	}
	return cmp.Or(refusal, err)
}

// Do calls f like Once, and repeats that until it has an answer or ctx ends.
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
