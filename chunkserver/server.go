package chunkserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/chunkrpc"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/defrag"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskwatch"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peernet"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/reservedspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/scrub"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/clock"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// handoverMax limits how long a stopping chunkserver waits for its leadership transfers.
const handoverMax = 500 * time.Millisecond

// Server is a chunkserver.
type Server struct {
	cfg     Config
	opts    Options
	log     *zap.Logger
	started chan struct{}
	address string // set before started is closed

	mu struct {
		sync.Mutex
		host *multiraft.Host // set while serving
		disk *disk
		// waiting is why the chunkserver does not start, or nil.
		waiting error
	}
}

// New returns a chunkserver. Call Run to start it.
func New(cfg Config, opts Options) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("chunkserver: %w", err)
	}
	if st := opts.Static; st != nil && (st.ID == 0 || st.Cluster == [16]byte{}) {
		return nil, errors.New("chunkserver: static cluster without ids")
	}
	if opts.FS == nil {
		opts.FS = vfs.OS()
	}
	if opts.SegmentSize == 0 {
		opts.SegmentSize = segmentSize
	}
	if opts.Log == nil {
		opts.Log = zap.NewNop()
	}
	return &Server{cfg: cfg, opts: opts, log: opts.Log, started: make(chan struct{})}, nil
}

// Started returns a channel that is closed once the chunkserver has an id, has recovered its copysets and is serving.
func (s *Server) Started() <-chan struct{} { return s.started }

// Ready returns nil if the chunkserver is serving, and otherwise the reason why it is not.
func (s *Server) Ready() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.waiting != nil {
		return s.mu.waiting
	}
	if s.mu.host == nil {
		return errors.New("chunkserver: not registered, or recovering its disk")
	}
	return errors.Join(s.mu.host.Err(), s.mu.disk.Err())
}

// parts holds the components of a running chunkserver.
type parts struct {
	id    *heartbeat.Identity
	lock  io.Closer
	watch *diskwatch.Watch
	disk  *disk
	log   *raftlog.Log
	store *blockstore.Store
	net   *peernet.Net
	host  *multiraft.Host
	scrub *scrub.Scrubber
	// reserved keeps the space of reserved volumes.
	reserved *reservedspace.Ledger
	// defrag defragments the data file.
	defrag *defrag.Defragmenter
	// digests computes the replica digests with which copysets are compared.
	digests *digest.Runner
	rpc     *chunkrpc.Server
	// streams owns the listener, and passes connections that are not streams to grpc.
	streams *stream.Server
	grpc    *grpc.Server
	meta    *metaclient.Client
	records *metadataCopier
	pace    *imagePace
	// beats is set once the heartbeats run.
	beats atomic.Pointer[heartbeat.Beat]
}

// Run serves until ctx is done and then returns nil. It returns an error if the chunkserver cannot start or continue. A
// disk failure after startup does not end Run: the chunkserver reports it, and the metaserver replaces its peers.
func (s *Server) Run(ctx context.Context) (err error) {
	p := &parts{watch: diskwatch.New()}
	defer func() { err = errors.Join(err, p.close()) }()
	if s.opts.Static == nil {
		p.meta, err = metaclient.Dial(s.cfg.Metaservers, metaclient.Options{Log: s.log, Identity: s.opts.Identity, Stored: true})
		if err != nil {
			return err
		}
	}
	if s.awaitLevelIfOld(ctx, p) != nil {
		return nil // ctx is done
	}

	lis, err := network.Listen(s.cfg.Listen)
	if err != nil {
		return fmt.Errorf("chunkserver: %w", err)
	}
	defer func() { _ = lis.Close() }() // usually closed already by the stream server
	s.address = s.cfg.Advertise
	if s.address == "" {
		s.address = lis.Addr().String()
	}
	if err := s.identify(ctx, p); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	if err := s.open(p, lis); err != nil {
		return err
	}
	return s.serve(ctx, p)
}

// identify locks the directory and obtains an id for it. It opens the log first, because the log's position reveals
// whether the directory is a stale copy.
func (s *Server) identify(ctx context.Context, p *parts) (err error) {
	if err := s.checkMounted(); err != nil {
		return err
	}
	if err := s.opts.FS.MkdirAll(s.cfg.Dir); err != nil {
		return fmt.Errorf("chunkserver: %w", err)
	}
	if p.lock, err = s.opts.FS.Lock(s.cfg.Dir + "/LOCK"); err != nil {
		return fmt.Errorf("chunkserver: %s is used by another process: %w", s.cfg.Dir, err)
	}
	if err := s.checkDir(); err != nil {
		return err
	}
	if err := s.awaitLevelIfBlank(ctx, p); err != nil {
		return err
	}

	if p.id, err = heartbeat.OpenIdentity(s.opts.FS, s.cfg.Dir); err != nil {
		return err
	}
	s.rememberMount(p.id.UUID())
	opts := raftlog.DefaultOptions()
	opts.Identity = p.id.UUID()
	opts.SegmentSize = s.opts.SegmentSize
	if p.log, err = raftlog.Open(p.watch.LogFS(s.opts.FS), s.cfg.Dir+"/log", opts); err != nil {
		return refusedLog(s.cfg.Dir+"/log", err)
	}
	s.makeSpaceToStart(p.log)
	p.id.Follow(p.log.Position)
	if st := s.opts.Static; st != nil {
		return p.id.Claim(st.Cluster, st.ID)
	}
	return heartbeat.Register(ctx, p.meta.Node(), p.id, s.beatConfig(p), s.capacity())
}

func (s *Server) beatConfig(p *parts) heartbeat.Config {
	c := heartbeat.Config{
		Address: s.address, AdminAddress: s.opts.AdminAddress, Pool: s.cfg.Pool, Zone: s.cfg.Zone, Server: s.cfg.Server,
		Version: s.opts.Version, Logger: s.log, Location: s.location(), Now: s.opts.Identity.Now,
		Disk:             func() heartbeat.Disk { return p.disk.report(p.host.Err()) },
		Slow:             func(slow bool) { p.disk.slow.Store(slow) },
		LacksCertificate: s.lacksCertificate, Metaservers: p.meta.Reported, Reserved: p.reserved,
		Links:         func() map[layout.ChunkserverID]*stream.Break { return p.net.Links() },
		Scrub:         func() scrub.State { return p.scrub.State() },
		Repaired:      func() int64 { return p.scrub.Counters().Repaired.Load() },
		Confirmed:     func() { p.host.ConfirmDir() },
		PurgePossible: func(possible bool) { p.host.SetPurgePossible(possible) },
		AwaitingPurge: func() []layout.ChunkserverID { return p.host.AwaitingPurge() },
		Level:         func(l level.Level) { p.host.SideloadUnaligned(l >= level.UnalignedSideloads) },
		Unpaced:       func(ids []uint64) { p.host.ExemptFromPace(ids) },
		Addresses:     func(a map[layout.ChunkserverID]string) { p.net.SetAddresses(a) },
		Lost:          func(ids []layout.ChunkserverID) { p.net.Refuse(ids) },
		Digest: func(id layout.CopysetID) *digest.Result {
			last, _ := p.digests.Last(id)
			return last
		},
	}
	if p.records != nil {
		c.Records = p.records.notify
	}
	return c
}

// lacksCertificate reports whether the chunkserver has no certificate. Unreadable files count as none.
func (s *Server) lacksCertificate() bool {
	_ = s.opts.Identity.Reload() // the machine may have joined a moment ago; Identity.Follow logs errors
	return s.opts.Identity.Machine().ID == ""
}

// open opens the store and builds the components that serve it.
func (s *Server) open(p *parts, lis net.Listener) (err error) {
	id, cluster := p.id.Chunkserver(), p.id.Cluster()
	s.log = s.opts.Log.With(zap.Uint64("chunkserver", uint64(id)))
	for _, e := range p.log.Damaged() {
		s.log.Warn("found a damaged raft log record", zap.Error(e))
	}
	data := p.watch.DataFS(s.opts.FS)
	bopts := s.storeOptions()
	if p.store, err = blockstore.Open(data, s.cfg.Dir+"/store", blockstore.Identity{Cluster: cluster, Chunkserver: id}, bopts); err != nil {
		return err
	}
	p.pace = &imagePace{p: p, cfg: &s.cfg}
	p.net = peernet.New(peernet.Config{Cluster: cluster, Self: id, Identity: s.opts.Identity, Pace: p.pace, Transferred: p.stepped, Logger: s.log})
	p.net.Refuse(p.id.Lost())
	mcfg := multiraft.Default()
	mcfg.Self = id
	mcfg.Log = p.log
	mcfg.Store = p.store
	mcfg.Transport = p.net
	mcfg.Logger = s.log
	mcfg.Link = p.net.Quality
	mcfg.Clock = clock.New().Now
	if s.opts.Clock != nil {
		mcfg.Clock = s.opts.Clock
	}
	check := readCheck(s.cfg.ReadCheck, s.opts.SystemRoot)
	s.log.Info("chose how reads are checked", zap.String("read_check", check))
	mcfg.TrustClock = check == ReadCheckLease
	mcfg.Appended = p.pace.appended
	mcfg.Pace = p.pace.beginCheck
	mcfg.Wall = func() time.Duration { return time.Duration(time.Now().UnixNano()) }
	mcfg.Takeovers = p.stepped
	mcfg.FS = data
	mcfg.Dir = s.cfg.Dir
	mcfg.DirUnconfirmed = p.meta != nil && !p.id.Confirmed()
	mcfg.Tick = s.cfg.Tick
	mcfg.ElectionTicks = s.cfg.ElectionTicks
	mcfg.CheckpointEvery = s.cfg.CheckpointEvery
	mcfg.QuietTicks = int(s.cfg.QuietAfter / s.cfg.Tick)
	mcfg.SegmentsMax = int(s.cfg.LogBytes / s.opts.SegmentSize)
	mcfg.RetainBytes = s.cfg.RetainLogBytes
	if s.cfg.Capacity > 0 {
		mcfg.SpaceMargin = min(mcfg.SpaceMargin, s.cfg.Capacity/16)
	}
	p.reserved = s.openLedger(p, mcfg.SpaceMargin)
	mcfg.Reserved = p.reserved
	p.digests = digest.New(s.log)
	mcfg.Digest = func(id layout.CopysetID, peer layout.PeerID, im *blockstore.Image) { p.digests.Take(id, peer, im) }
	mcfg.Damaged = func(e *blockstore.ChecksumError) { p.scrub.Suspect(e) }
	if p.host, err = multiraft.New(mcfg); err != nil {
		return err
	}
	p.scrub, p.defrag = s.newScrubber(p), s.newDefragmenter(p)
	p.disk = newDisk(s.log, p.watch, s.withFileSystem(p.usage), mcfg.SpaceMargin, func(ctx context.Context, all bool, stall time.Duration) {
		yield(ctx, p.host, all, stall)
	})
	p.disk.full, p.disk.stalled = p.host.Full, p.reportStall
	p.disk.owed = func() int64 { return max(p.host.Owed()-p.reserved.Absent(), 0) } // the metaserver adds it to the usage
	p.net.Bind(p.host)
	p.rpc = chunkrpc.New(p.host, s.cfg.Readers, s.readQueue(p.store))
	p.rpc.Observe(p.pace)
	services := p.net.Streams()
	services[stream.Chunk] = p.rpc.Service()
	streams := stream.Config{
		Cluster: cluster, Self: id, Services: services, Identity: s.opts.Identity, Suspect: p.net.TestLinks, Logger: s.log,
	}
	if !s.opts.NoRelay {
		streams.Peer = p.net.Peer
	}
	p.streams = stream.NewServer(lis, streams)
	p.grpc = newGRPCServer(s.opts.Identity)
	raftv1.RegisterRaftServer(p.grpc, p.net.Service())
	chunkv1.RegisterVersionsServer(p.grpc, newVersionService(p))
	chunkv1.RegisterPresenceServer(p.grpc, &presenceService{cluster: cluster, self: id, meta: p.meta, identity: s.opts.Identity, log: s.log})
	chunkv1.RegisterScrubServer(p.grpc, &scrubService{
		self: id, scrub: p.scrub, digests: p.digests, ready: s.Ready, compare: p.compare,
	})
	return nil
}

// refusedLog adds the directory and the remedy to the error of a log that may have lost votes.
func refusedLog(dir string, err error) error {
	if !errors.As(err, new(*raftlog.CorruptError)) && !errors.As(err, new(*raftlog.FailedError)) {
		return err
	}
	return fmt.Errorf("chunkserver: %s may have lost votes, so none of its replicas can continue: %w; start the chunkserver with an empty directory, "+
		"and its replicas will be rebuilt from the others", dir, err)
}

// serve runs the components until ctx is done or the listener fails. It stops each before the components that it uses:
//
//  1. heartbeat, once other replicas have taken over the copysets with two, and metadata copies: no more orders arrive
//  2. disk monitor: it also transfers leadership
//  3. leadership is transferred, so that others take over immediately; then the stop is reported to the metaserver
//  4. scrub, defragmentation and sweep: they repair, move and free blocks through multiraft
//  5. stream and gRPC servers: no more requests, messages or raft snapshots arrive; pending responses are sent
//  6. chunkrpc's readers: no request waits for them any more
//  7. multiraft: workers, log writer, appliers, checkpointer
//  8. digests: they release the frozen content that multiraft gave them
//  9. peernet: nothing sends any more
//  10. store and log (parts.close)
func (s *Server) serve(ctx context.Context, p *parts) error {
	addresses := p.id.Addresses()
	if s.opts.Static != nil {
		addresses = s.opts.Static.Addresses
	}
	p.net.SetAddresses(addresses)
	beat := newPart()
	disk := newPart()
	scrubber := newPart()
	rpc := newPart()
	host := newPart()
	listener := newPart()
	digests := newPart()
	compactor := newPart()
	copies := newPart()
	sweeper := newPart()
	ledger := newPart()
	digests.run(func(ctx context.Context) error { p.digests.Run(ctx); return nil })
	host.run(p.host.Run)
	disk.run(func(ctx context.Context) error { p.disk.Run(ctx); return nil })
	rpc.run(func(ctx context.Context) error { p.rpc.Run(ctx); return nil })
	listener.run(p.listen)
	var beats *heartbeat.Beat
	unregister, err := s.register(p)
	if err == nil {
		err = s.createStatic(ctx, p)
	}
	if err == nil {
		if p.meta != nil {
			p.records = newMetadataCopier(s.opts.FS, s.cfg.Dir, s.log)
			if p.records != nil {
				copies.run(func(ctx context.Context) error { p.records.run(ctx, p.meta); return nil })
			}
			beats = heartbeat.New(p.meta.Node(), p.host, p.id, s.beatConfig(p))
			p.beats.Store(beats)
			beat.run(beats.Run)
		}
		scrubber.run(func(ctx context.Context) error { p.scrub.Run(ctx); return nil })
		compactor.run(func(ctx context.Context) error { p.defrag.Run(ctx); return nil })
		sweeper.run(func(ctx context.Context) error { s.sweep(ctx, p); return nil })
		ledger.run(func(ctx context.Context) error { p.reserved.Run(ctx); return nil })
		s.setHost(p)
		close(s.started)
		s.log.Info("chunkserver serves", zap.String("address", s.address))
		select {
		case <-ctx.Done():
		case err = <-listener.done:
		case err = <-beat.done: // rejected by the metaserver
		}
	}
	s.setHost(&parts{})
	rejected := errors.As(err, new(*heartbeat.RefusedError))
	if rejected { // its data may be outdated, and the handover takes its time
		err = errors.Join(err, listener.stop())
	}
	if beats != nil && err == nil && p.host.MayBeTakenOver() {
		beats.Leave()
	}
	_ = beat.stop()
	_ = copies.stop()
	_ = disk.stop()
	handOver(p.host)
	if beats != nil && !rejected {
		beats.ReportStop()
	}
	_ = scrubber.stop()
	_ = compactor.stop()
	_ = sweeper.stop()
	_ = ledger.stop()
	err = errors.Join(err, listener.stop())
	_ = rpc.stop()
	err = errors.Join(err, host.stop())
	_ = digests.stop()
	unregister()
	return err
}

// listen serves streams and gRPC until ctx is done or the listener fails.
func (p *parts) listen(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { _ = p.grpc.Serve(p.streams.Others()) }) // returns when the stream server does
	err := p.streams.Run(ctx)
	p.grpc.Stop()
	wg.Wait()
	return err
}

func (s *Server) setHost(p *parts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.host, s.mu.disk = p.host, p.disk
}

// createStatic creates the copysets of a static cluster.
func (s *Server) createStatic(ctx context.Context, p *parts) error {
	if s.opts.Static == nil {
		return nil
	}
	for id, members := range s.opts.Static.Copysets {
		for peer, cs := range members {
			if cs != s.opts.Static.ID {
				continue
			}
			if err := p.host.Found(ctx, id, peer, members); err != nil {
				return err
			}
		}
	}
	return nil
}

// yield transfers the leadership of all copysets led here, or only of those held up by this disk alone. Such a copyset
// has entries that are not applied here, although other peers have committed them in half the time of this disk's stall.
// Otherwise the other disks would be no better, and the transfer would cost several of their syncs.
func yield(ctx context.Context, h *multiraft.Host, all bool, stall time.Duration) {
	for _, g := range h.Groups() {
		if !g.Leading() {
			continue
		}
		if r := g.Report(); all || r.Commit > r.Applied && 2*g.CommitTime() <= stall {
			_ = g.Yield(ctx) // without a successor, the copyset is retried later
		}
	}
}

// reportStall hurries the heartbeats if the metaserver may have to react. Two voters commit nothing while either disk stalls, so
// yield does not help them.
func (p *parts) reportStall() {
	if p.host.MayBeTakenOver() {
		p.stepped()
	}
}

// leads returns the number of copysets that are led here.
func leads(h *multiraft.Host) (led int) {
	for _, g := range h.Groups() {
		if g.Leading() {
			led++
		}
	}
	return led
}

// handOver transfers the leadership of all copysets led here, and waits briefly for the transfers. It is best effort.
func handOver(h *multiraft.Host) {
	ctx, cancel := context.WithTimeout(context.Background(), handoverMax)
	defer cancel()
	yield(ctx, h, true, 0)
	_ = wait.Until(ctx, 5*time.Millisecond, func() (bool, error) { return leads(h) == 0, nil })
}

// close closes all opened parts.
func (p *parts) close() error {
	var errs []error
	if p.net != nil {
		p.net.Close()
	}
	if p.store != nil {
		errs = append(errs, p.store.Close())
	}
	if p.log != nil {
		errs = append(errs, p.log.Close())
	}
	if p.meta != nil {
		errs = append(errs, p.meta.Close())
	}
	if p.lock != nil {
		errs = append(errs, p.lock.Close())
	}
	return errors.Join(errs...)
}

// part is a goroutine with its own context.
type part struct {
	ctx     context.Context
	cancel  context.CancelFunc
	done    chan error
	started bool
}

func newPart() *part {
	ctx, cancel := context.WithCancel(context.Background())
	return &part{ctx: ctx, cancel: cancel, done: make(chan error, 1)}
}

func (p *part) run(f func(context.Context) error) {
	p.started = true
	go func() { // stop waits for it
		p.done <- f(p.ctx)
		close(p.done)
	}()
}

// stop cancels the part and waits for it. It is safe to call if the part has exited or was never started.
func (p *part) stop() error {
	p.cancel()
	if !p.started {
		return nil
	}
	return <-p.done
}
