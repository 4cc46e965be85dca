package etcdclient

import (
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
)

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
	writes  writeTimes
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
	m := &Client{o: o, problem: problem{log: o.Log}}
	all := &members{endpoints: o.Endpoints}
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

// Balanced is a client that spreads its calls over the members. It is for maintenance, which can tolerate delays.
type Balanced struct {
	*clientv3.Client
	of *Client
}

// Balanced returns the Balanced client.
func (m *Client) Balanced() Balanced { return Balanced{m.whole, m} }

// Status asks one of the cluster's own members over its open connection, which saves a TLS handshake for each poll. Any
// other gets a new connection, which finds out whether it has a certificate by now, or still accepts this machine's.
func (b Balanced) Status(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	c := b.of.At(endpoint)
	machine, known := b.of.machines.Load(endpoint)
	if own := b.of.Builtin() || known && machine != ""; c == nil || !own {
		return b.Client.Status(ctx, endpoint)
	}
	return clientv3.NewMaintenanceFromMaintenanceClient(clientv3.RetryMaintenanceClient(c, c.ActiveConnection()), c).Status(ctx, endpoint)
}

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
