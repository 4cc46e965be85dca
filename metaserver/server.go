package metaserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/noquorum"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Limits of the gRPC server.
const (
	// messageMax limits a received message, in bytes. The largest is the heartbeat of a chunkserver with many copysets.
	messageMax = 32 << 20
	// headersMax limits the headers of a call, in bytes. They are decoded before the caller is authenticated.
	headersMax = 64 << 10
	// streamsMax limits the concurrent calls and streams of one connection.
	streamsMax = 1000
	// stopMax is how long calls may take to finish when the server stops.
	stopMax = 2 * time.Second
)

// Raiser notifies copysets that access to a volume was revoked.
type Raiser = catalog.Raiser

// Options are the dependencies that the process passes to a metaserver. The zero value is usable.
type Options struct {
	// Log is the logger; nil disables logging.
	Log *zap.Logger
	// Registry collects the metrics; nil disables them.
	Registry prometheus.Registerer
	// VolumeRegistry collects the metrics about the space of each volume; nil disables them.
	VolumeRegistry prometheus.Registerer
	// Identity holds this machine's certificate; nil means unencrypted connections.
	Identity *trust.Identity
	// Version is the release that the metaserver reports to others.
	Version string
	// Listener, if set, is used instead of Config.Listen. Run closes it.
	Listener net.Listener
	// Raiser, if set, replaces the built-in one, which calls the leaders of the copysets.
	Raiser Raiser
	// CopyAfter is the delay between a change and the automatic metadata backup; 0 means 10 s.
	CopyAfter time.Duration
	// IndependentEtcd promises that an etcd other than the built-in one survives the loss of any zone, which pools with two replicas
	// need. A metaserver that listens on loopback needs no promise: its cluster is a trial on one machine.
	IndependentEtcd bool
	// DropDescriptions is for tests of volumes without descriptions. While it is true, none reaches a copyset. It may be nil.
	DropDescriptions *atomic.Bool
}

// Server is a metaserver.
type Server struct {
	cfg        Config
	o          Options
	log        *zap.Logger
	rpc        *metarpc.Server
	election   *election.Election
	etcd       *etcdclient.Client
	maintainer *etcdclient.Maintainer
	outage     *noquorum.Watcher
	// fatal ends Run with an error.
	fatal            func(error)
	metadataRestorer metadataRestorer
	offlineUpgrade   offlineUpgrade
	copies           copies
	// hardwareIDs tell this machine from a copy of it.
	hardwareIDs []string
	// auditBacklog holds the audit entries that are waiting for space in etcd.
	auditBacklog metastore.Backlog
	// blocked is the reason why the last term could not start, or nil if it started.
	blocked         atomic.Pointer[blocker]
	witnessAttempts witnessAttempts

	mu struct {
		sync.Mutex
		term *metarpc.Term
	}
}

// New returns a metaserver that does nothing until Run is called. It fails if the configuration is invalid; etcd need
// not be up.
func New(cfg Config, o Options) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, o: o, log: o.Log, copies: copies{root: cfg.Dir}, hardwareIDs: hardwareIDs(os.DirFS("/sys/class/net"), cfg.Dir)}
	s.metadataRestorer = metadataRestorer{s: s, jobs: make(chan restoration)}
	s.offlineUpgrade.s = s
	if s.log == nil {
		s.log = zap.NewNop()
	}
	etcd, err := etcdclient.New(cfg.etcd(o.Identity, s.log))
	if err != nil {
		return nil, err
	}
	s.etcd = etcd
	s.maintainer = etcdclient.NewMaintainer(etcd.Balanced(), etcd.Endpoints, s.prefix()+"/format", s.log)
	s.election = election.New(election.Options{
		Etcd: etcd, Prefix: s.electionPrefix(), TTL: cfg.Lease, Log: s.log, Eligible: s.offlineUpgrade.eligible,
		Self: election.Candidate{
			Name: cfg.name(), Address: cfg.advertised(), Version: o.Version, Level: uint32(level.Newest), SinceUnixMs: time.Now().UnixMilli(),
			RotatesSealKey: true, AcceptsLostSecrets: cfg.AcceptLostSecrets, Hardware: strings.Join(s.hardwareIDs, " "),
		},
	})
	s.outage = s.newOutageWatcher()
	s.rpc = metarpc.New(metarpc.Options{
		Log: s.log, Version: o.Version, Address: cfg.advertised(), Candidates: s.election.Candidates, StartGrace: cfg.DownAfter,
		MetadataLost: s.metadataLost, OfflineUpgrade: &s.offlineUpgrade,
		Blocker: s.why, Blocked: s.blockedOthers, Etcd: s.maintainer.Members, ExternalEtcd: s.externalEtcd, LoopbackCalls: cfg.LoopbackCalls(),
		Restore: s.metadataRestorer.restore, LatestBackup: s.copies.last, Identity: o.Identity, ClearEtcd: func() []string { return etcd.On("") },
		EtcdWriteTime: etcd.WriteTime, Outage: s.outage, IndependentEtcd: o.IndependentEtcd || cfg.ListensOnLoopback(), DevDir: cfg.DevDir,
	})
	if o.Registry != nil {
		err = o.Registry.Register(&collector{s: s})
	}
	if o.VolumeRegistry != nil && err == nil {
		err = o.VolumeRegistry.Register(&volumeCollector{s: s})
	}
	if err != nil {
		return nil, errors.Join(err, etcd.Close())
	}
	return s, nil
}

func (s *Server) prefix() string { return s.cfg.Prefix() }

func (s *Server) electionPrefix() string { return s.prefix() + "/election" }

// Ready returns nil if this metaserver is active, or knows of another one that is and could take over from it.
func (s *Server) Ready() error {
	if s.offlineUpgrade.Needed() {
		return level.ErrTooOld
	}
	if s.rpc.Active() {
		return nil
	}
	if c, ok := s.election.Active(); ok && c.Address != s.cfg.advertised() {
		return nil
	}
	if err := s.etcd.Problem(); err != nil {
		return fmt.Errorf("no metaserver is active: %w", err)
	}
	return errors.New("no metaserver is active: is etcd reachable?")
}

// Active reports whether this metaserver is the active one.
func (s *Server) Active() bool { return s.rpc.Active() }

// Run serves until ctx is done or a fatal error occurs, and returns ctx's error or the fatal one. It may be called only
// once.
func (s *Server) Run(ctx context.Context) error {
	defer s.etcd.Close() //nolint:errcheck // nothing is lost
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.fatal = cancel
	listener := s.o.Listener
	if listener == nil {
		var err error
		if listener, err = network.Listen(s.cfg.Listen); err != nil {
			return fmt.Errorf("listen %s: %w", s.cfg.Listen, err)
		}
	}
	server := grpc.NewServer(
		s.o.Identity.ServerOption(),
		grpc.UnaryInterceptor(s.rpc.Unary), grpc.StreamInterceptor(s.rpc.Stream),
		grpc.MaxRecvMsgSize(messageMax), grpc.MaxHeaderListSize(headersMax), grpc.MaxConcurrentStreams(streamsMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 2 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
	)
	s.rpc.Register(server)
	termFile, closeTermFile, err := s.openTermFile(ctx)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer closeTermFile()
	s.log.Info("metaserver listening", zap.Stringer("address", listener.Addr()), zap.Strings("etcd", s.cfg.etcdEndpoints()))
	s.warnOfSealKey()
	s.warnOfEtcdCredentials()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { s.learnCluster(ctx); return nil })
	g.Go(func() error { s.followCopies(ctx); return nil })
	g.Go(func() error { s.followElection(ctx); return nil })
	g.Go(func() error { s.etcd.Follow(ctx); return nil })
	g.Go(func() error { s.outage.Run(ctx); return nil })
	g.Go(func() error { s.maintainer.Run(ctx); return nil })
	g.Go(func() error { return s.serve(ctx, server, listener) })
	g.Go(func() error { return s.election.Run(ctx, termFile, s.lead) })
	err = g.Wait()
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// openTermFile opens the term file, if there is a data directory, and returns a function that closes it. An unusable
// directory is not an error, unless another process is using it.
func (s *Server) openTermFile(ctx context.Context) (*election.TermFile, func(), error) {
	if s.cfg.Dir == "" {
		return nil, func() {}, nil
	}
	f, err := election.OpenTermFile(ctx, s.cfg.Dir)
	var used *election.DirInUseError
	switch {
	case err == nil:
		return f, func() { _ = f.Close() }, nil // nothing is lost
	case errors.As(err, &used) || ctx.Err() != nil:
		return nil, nil, err
	default:
		s.log.Warn("cannot use the data directory: a restart after a kill will wait for the lease to expire", zap.Error(err))
		return nil, func() {}, nil
	}
}

// serve serves calls until ctx is done.
func (s *Server) serve(ctx context.Context, server *grpc.Server, l net.Listener) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	done := make(chan struct{})
	defer close(done)
	wg.Go(func() {
		select {
		case <-ctx.Done():
		case <-done:
			return
		}
		// Calls end with the term. Hung connections are closed after stopMax.
		cut := time.AfterFunc(stopMax, server.Stop)
		defer cut.Stop()
		server.GracefulStop()
	})
	if err := server.Serve(l); err != nil {
		return fmt.Errorf("serve: %w", err)
	}
	return ctx.Err()
}

// openStore opens the metadata for a term. A format that is too new is fatal to Run.
func (s *Server) openStore(ctx context.Context, e *election.Term) (*metastore.Store, error) {
	store, err := metastore.Open(ctx, metastore.Options{
		Etcd: s.etcd, Prefix: s.prefix(), ElectionKey: e.Key(), Revision: e.Revision(), Valid: e.Lasts, Counts: metabackup.Includes,
		Log: s.log, AuditMax: s.cfg.AuditMaxBytes, Backlog: &s.auditBacklog,
		Dead: func(err error) {
			s.log.Warn("stepping down", zap.Error(err))
			e.End()
		},
	})
	var format *metastore.FormatError
	if errors.As(err, &format) {
		s.fatal(err)
	}
	return store, err
}

// lead runs one term: it loads the metadata, serves calls, and stops all workers before it returns.
func (s *Server) lead(ctx context.Context, e *election.Term) error {
	store, err := s.openStore(ctx, e)
	if err != nil {
		return err
	}
	if s.metadataRestorer.run(ctx, store) {
		return nil
	}
	t := &term{s: s, election: e, reach: topology.Reachability{Identity: s.o.Identity}, kick: make(chan struct{}, 1)}
	t.etcdMembers = t.newEtcdMembers(e.Valid, store.Level())
	defer t.close() // recovery after a restore may have connected to chunkservers before it failed
	if err := s.opened(ctx, t.open(ctx, store)); err != nil {
		return fmt.Errorf("loading the metadata: %w", err)
	}
	pub := &metarpc.Term{
		Replicas: t.replicas, Counter: t.counter, Inventory: t.inventory, EtcdMembers: t.etcdMembers, Events: t.events, Notifier: t.notifier,
		Topology: t.topology, Catalog: t.catalog, Credentials: t.credentials, History: t.history, Exports: t.exports, Valid: e.Valid, End: e.End,
		Audit: &store.Audit, Attempt: store.Attempt, Applied: store.Applied, NameApplied: store.NameApplied, Ping: store.Ping, Level: store.Level(), RaiseLevel: store.RaiseLevel,
		EtcdProblem: store.Problem, Unreachable: t.reach.Unreachable,
		Backup: func(ctx context.Context, w io.Writer) (metabackup.Header, *metabackup.Writer, error) {
			return metabackup.Backup(ctx, store, t.header(), w)
		},
	}
	pub.Addresses = t.newAddresses()
	pub.Maintenance = t.maintenance
	pub.Upgrades = t.upgrades
	pub.SealKeys = t.sealKeys
	t.publishJobs(pub)
	t.begin()
	s.setTerm(pub)
	defer s.setTerm(nil)
	s.rpc.Begin(pub)
	work, stop := context.WithCancel(ctx)
	defer stop()
	g, gctx := errgroup.WithContext(work)
	g.Go(func() error { return store.Run(gctx) })
	g.Go(func() error { return store.RunUptime(gctx) })
	g.Go(func() error { return store.Audit.Run(gctx) })
	g.Go(func() error { return t.watch(gctx, store, e.Valid) })
	g.Go(func() error { return s.stepDownIfIsolated(gctx, e) })
	g.Go(func() error { return t.preferWitness(gctx) })
	g.Go(func() error { return t.preferRightClock(gctx) })
	g.Go(func() error { return t.topology.Run(gctx) })
	g.Go(func() error { return t.catalog.Run(gctx) })
	g.Go(func() error { return t.volumeWork(gctx) })
	g.Go(func() error { return t.runJobs(gctx) })
	g.Go(func() error { return pub.Counter.Run(gctx) })
	g.Go(func() error { return pub.Forecast(gctx) })
	g.Go(func() error { return t.exports.Run(gctx, t.topology, t.catalog, t.inventory.Paths) })
	g.Go(func() error { return t.credentials.Run(gctx) })
	g.Go(func() error { return t.sealKeys.Run(gctx) })
	g.Go(func() error { return pub.Addresses.Run(gctx) })
	g.Go(func() error { return t.inventory.Run(gctx) })
	g.Go(func() error { return t.maintenance.Run(gctx, e.End) })
	g.Go(func() error { return t.upgrades.Run(gctx, s.rpc.UpgradeObserver(gctx, pub)) })
	g.Go(func() error { return t.etcdMembers.Run(gctx) })
	g.Go(func() error { return t.expireAudit(gctx, &store.Audit) })
	g.Go(func() error { return t.updateDirectory(gctx) })
	g.Go(func() error { return t.copy(gctx, store) })
	if t.router != nil {
		g.Go(func() error { return t.reach.Run(gctx, t.topology.Cluster(), t.topology.Chunkservers.Up) })
		g.Go(func() error { return t.presence().Run(gctx) })
		g.Go(func() error { return t.topology.RunSideProbes(gctx, s.o.Identity.DialTCP) })
	}
	var job restoration
	select {
	case <-gctx.Done():
	case job = <-s.metadataRestorer.jobs: // replaces an empty cluster
		stop()
	}
	// Calls finish first, because they use the workers' state.
	s.rpc.End()
	err = g.Wait()
	if job != nil {
		job(ctx, store)
	}
	return err
}

func (s *Server) setTerm(t *metarpc.Term) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.term = t
}

// limits returns the limits of membership changes.
func (s *Server) limits() placement.Limits {
	return placement.Limits{
		RecoverAfter: s.cfg.RecoverAfter, Operations: s.cfg.Operations, PerServer: s.cfg.OperationsPerChunkserver, Balance: s.cfg.Balance,
	}
}

// topologyOptions returns the options of a term's topology.
func (s *Server) topologyOptions(store *metastore.Store, changed func()) topology.Options {
	return topology.Options{
		Store: store, Level: store.Level(), Log: s.log, Changed: changed, Limits: s.limits(), Now: s.o.Identity.Now,
		Arrange:   placement.CopysetTargets{Replicas: s.cfg.Replicas, PerServer: s.cfg.CopysetsPerChunkserver},
		DownAfter: s.cfg.DownAfter, CopysetSettle: s.cfg.CopysetSettle, LeaderMoves: s.cfg.LeaderMoves, GrowReplicas: s.cfg.GrowReplicas,
	}
}
