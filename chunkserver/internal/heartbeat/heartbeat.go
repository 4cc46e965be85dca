package heartbeat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskwatch"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/reservedspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/scrub"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

const (
	// interval is the time between heartbeats, unless the metaserver asks for another one within these bounds.
	interval, intervalMin, intervalMax = time.Second, 50 * time.Millisecond, 10 * time.Second
	// callTimeout bounds one heartbeat.
	callTimeout = 5 * time.Second
	// retryPause is the time between two attempts to register.
	retryPause = 500 * time.Millisecond
	// orderTimeout bounds one order. Creating a peer takes up to ten syncs, and starts over after a timeout.
	orderTimeout = 2 * time.Minute
)

// Meta is the client of the active metaserver.
type Meta interface {
	RegisterChunkserver(ctx context.Context, in *metav1.RegisterChunkserverRequest, opts ...grpc.CallOption) (*metav1.RegisterChunkserverReply, error)
	ChunkserverHeartbeat(ctx context.Context, in *metav1.ChunkserverHeartbeatRequest, opts ...grpc.CallOption) (*metav1.ChunkserverHeartbeatReply, error)
}

// Host holds the chunkserver's copysets, which reports describe and orders change.
type Host interface {
	Reports() []multiraft.Report
	Group(id layout.CopysetID) *multiraft.Group
	Found(ctx context.Context, id layout.CopysetID, peer layout.PeerID, members map[layout.PeerID]layout.ChunkserverID) error
	Join(ctx context.Context, id layout.CopysetID, peer layout.PeerID) error
	Remove(ctx context.Context, id layout.CopysetID, peer layout.PeerID) error
	Distrust(id layout.CopysetID, peer layout.PeerID) error
	Salvage(ctx context.Context, id layout.CopysetID, o multiraft.Salvage) error
}

// Config describes the chunkserver to the metaserver, and has the callbacks for its responses.
type Config struct {
	// Address and AdminAddress are the addresses of the chunkserver, HOST:PORT.
	Address, AdminAddress string
	Pool, Zone, Server    string
	Version               string
	// Now is the machine's clock. The default is time.Now.
	Now func() time.Time
	// Location identifies the disk. It may be nil.
	Location *metav1.DiskLocation
	// Disk returns the state of the disk. It must not wait for the disk.
	Disk func() Disk
	// Slow receives whether the metaserver considers the disk much slower than others. It may be nil.
	Slow func(bool)
	// PurgePossible receives whether the metaserver may free space on the disk by purging deleted volumes. It may be nil.
	PurgePossible func(bool)
	// AwaitingPurge returns the disks for whose purge hosts are waiting. It may be nil.
	AwaitingPurge func() []layout.ChunkserverID
	// Reserved keeps the space of reserved volumes. It may be nil.
	Reserved *reservedspace.Ledger
	// Unpaced receives the chunkservers for whose catch-up the hosts are not slowed. It may be nil.
	Unpaced func(ids []uint64)
	// Level receives the cluster's feature level. It may be nil.
	Level func(level.Level)
	// Confirmed is called when a metaserver confirms a directory that was unconfirmed when the heartbeats began. It may
	// be nil.
	Confirmed func()
	// Records receives the content of the latest metadata file, if this chunkserver should keep a copy. It must not
	// block. If it is nil, the chunkserver keeps no copies.
	Records func(recordcopy.Content)
	// LacksCertificate reports whether the chunkserver has no certificate, and so accepts all callers. It may be nil.
	LacksCertificate func() bool
	// Addresses gets the addresses of all chunkservers whenever one has changed. It must not modify the map.
	Addresses func(map[layout.ChunkserverID]string)
	// Lost gets the chunkservers that a salvage has removed. They must be refused when it returns. It may be nil.
	Lost func([]layout.ChunkserverID)
	// Digest returns the last digest of a copyset's replica, or nil.
	Digest func(layout.CopysetID) *digest.Result
	// Links returns the state of the streams to other chunkservers, and Scrub that of the scrub. Both may be nil.
	Links func() map[layout.ChunkserverID]*stream.Break
	Scrub func() scrub.State
	// Repaired returns the number of damaged blocks that were repaired since the start. It may be nil.
	Repaired func() int64
	// Metaservers returns the list of metaservers to report. It may be nil.
	Metaservers func() []string
	Logger      *zap.Logger
}

// Disk is the state of a disk.
type Disk struct {
	// Capacity and Used are in bytes. Age is the time since they were sampled.
	Capacity, Used int64
	Age            time.Duration
	diskwatch.Health
	// Stalled is the age of the oldest in-flight operation, or 0 if none is overdue.
	Stalled time.Duration
	// Oldest is the age of the oldest write in flight, even if that is not unusual yet.
	Oldest time.Duration
	// Err is the reason why the disk has failed, or nil.
	Err   error
	Space Space
}

// Space is disk usage by purpose, sampled with Disk.Used. metav1.DiskSpace documents the fields.
type Space struct {
	DataFile, Content, Versions, Incoming, Logged, Reclaimable, Spare, Holes int64
	RaftLog, Index                                                           int64
	Blocks, Pieces, ScatteredChunks                                          int64
	Moved, GivenBack, Reserved                                               int64
	FileSystemSize, FileSystemFree                                           int64
	FileSystem                                                               uint64
	// Err is set if the file system has failed. Its disk then looks full.
	Err error
}

// confirmTimeout limits how long a chunkserver that has an id waits for a metaserver's confirmation. It then starts
// without one, because I/O does not depend on metaservers.
const confirmTimeout = 3 * time.Second

// Register retries until it gets an id, which it stores in the identity. If the directory already has an id, Register
// asks a metaserver to confirm the directory, and Identity.Confirmed reports whether one did. Errors are permanent: ctx
// is done, the directory belongs to another cluster or is a copy, or the configuration is invalid.
func Register(ctx context.Context, meta Meta, i *Identity, c Config, capacity int64) error {
	if i.Chunkserver() != 0 {
		err := confirm(ctx, meta, i, c, capacity)
		if !i.Confirmed() { // closing the log writes to it, too
			err = errors.Join(err, i.origin.persist())
		}
		return err
	}
	told := false
	for i.Chunkserver() == 0 {
		err := register(ctx, meta, i, c, capacity)
		switch {
		case err == nil:
			return i.origin.confirm()
		case errors.As(err, new(*ForeignError)):
			return err
		case status.Code(err) == codes.InvalidArgument:
			return &RefusedError{Text: status.Convert(err).Message()}
		}
		if !told {
			c.Logger.Info("waiting to be registered", zap.Error(err))
			told = true
		}
		if wait.Sleep(ctx, retryPause) != nil {
			return fmt.Errorf("chunkserver: not registered: %w", err)
		}
	}
	return nil
}

// RefusedError is the metaserver's reason for rejecting the chunkserver.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return "rejected by the metaserver: " + e.Text }

// confirm asks a metaserver to confirm the directory, waiting at most confirmTimeout. It keeps retrying while the
// metaserver cannot yet tell whether the chunkserver is running elsewhere. It also keeps retrying with a closed cluster
// that this machine has not joined, because without a certificate the chunkserver would serve any caller.
func confirm(ctx context.Context, meta Meta, i *Identity, c Config, capacity int64) error {
	told := false
	for {
		err := confirmOnce(ctx, meta, i, c, capacity)
		switch {
		case err == nil:
			return i.origin.confirm()
		case status.Code(err) == codes.PermissionDenied, status.Code(err) == codes.InvalidArgument:
			return &RefusedError{Text: status.Convert(err).Message()}
		case errors.As(err, new(*ForeignError)):
			return err
		case status.Code(err) != codes.FailedPrecondition && status.Code(err) != codes.Unauthenticated:
			c.Logger.Info("starting without a metaserver", zap.Error(err))
			return nil
		}
		if !told {
			c.Logger.Warn("waiting for the metaserver to accept the chunkserver", zap.Error(err))
			told = true
		}
		if wait.Sleep(ctx, retryPause) != nil {
			return fmt.Errorf("chunkserver: not registered: %w", err)
		}
	}
}

func confirmOnce(ctx context.Context, meta Meta, i *Identity, c Config, capacity int64) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	return register(ctx, meta, i, c, capacity)
}

func register(ctx context.Context, meta Meta, i *Identity, c Config, capacity int64) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	uuid, cluster := i.UUID(), i.Cluster()
	req := &metav1.RegisterChunkserverRequest{
		Id: uint64(i.Chunkserver()), Uuid: uuid[:], Address: c.Address, AdminAddress: c.AdminAddress,
		Pool: c.Pool, Zone: c.Zone, Server: c.Server, Version: c.Version, Level: uint32(level.Newest), Capacity: uint64(max(capacity, 0)),
		Generation: i.Generation(), History: i.history.latest(), Location: c.Location,
	}
	req.Run, req.LogOrigin, req.LogPosition = i.origin.report()
	req.Newest = i.origin.newest != ""
	if cluster != [16]byte{} {
		req.ClusterId = cluster[:]
	}
	r, err := meta.RegisterChunkserver(ctx, req)
	if err != nil {
		return err
	}
	if len(r.GetClusterId()) != len(cluster) {
		return fmt.Errorf("chunkserver: cluster id of %d bytes", len(r.GetClusterId()))
	}
	copy(cluster[:], r.GetClusterId())
	return i.Claim(cluster, layout.ChunkserverID(r.GetId()))
}

// Beat sends heartbeats and executes the orders in the responses.
type Beat struct {
	meta Meta
	host Host
	id   *Identity
	cfg  Config
	// stores feeds the goroutine that may block on the disk, moves the one that never does, and takeovers a third one.
	stores, moves, takeovers chan *response
	accepted                 acceptedChanges
	nudge                    chan struct{}
	// revoked feeds the goroutine that stores the revoked credentials.
	revoked chan []uint64
	// stepped is the time of the last Stepped, or nil.
	stepped atomic.Pointer[time.Time]
	// leaving is set by Leave, and left gets a value when no takeover is pending after that.
	leaving   atomic.Bool
	left      chan struct{}
	addresses addresses

	// Owned by Run.
	cached map[layout.CopysetID]cachedReport
	quiet  []byte // the encoded reports of quiesced copysets
	usages usages
	// position is that of the raft log in the last heartbeat.
	position uint64
}

// response is the part of a metaserver's response that must be stored.
type response struct {
	revision  int64
	copied    bool // a copy of the directory was rejected: increment the generation now
	addresses *addressList
	orders    []*metav1.Order
}

// New returns a Beat for a chunkserver that has an id.
func New(meta Meta, host Host, id *Identity, cfg Config) *Beat {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	b := &Beat{
		meta: meta, host: host, id: id, cfg: cfg,
		stores: make(chan *response), moves: make(chan *response), takeovers: make(chan *response), revoked: make(chan []uint64),
		nudge: make(chan struct{}, 1), left: make(chan struct{}, 1), cached: map[layout.CopysetID]cachedReport{},
	}
	b.addresses.start(id.Addresses())
	return b
}

// Run sends heartbeats until ctx is done, and then returns nil. It returns a *RefusedError if the metaserver says that
// this chunkserver must not serve.
func (b *Beat) Run(ctx context.Context) error {
	err := b.run(ctx)
	if err == nil || b.cfg.Disk().Err != nil { // a failed disk may be in use elsewhere
		return err
	}
	return errors.Join(err, b.id.origin.reject(b.position))
}

// run is Run without the record of a rejection. It returns after all its goroutines.
func (b *Beat) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { b.store(ctx) })
	wg.Go(func() { b.move(ctx) })
	wg.Go(func() { b.takeOver(ctx) })
	wg.Go(func() { b.storeRevocations(ctx) })
	failing := false
	for ctx.Err() == nil {
		began := time.Now()
		pause, err := b.once(ctx)
		if errors.As(err, new(*RefusedError)) {
			return err
		}
		if err != nil && !failing && ctx.Err() == nil {
			b.cfg.Logger.Warn("heartbeat failed", zap.Error(err))
		}
		failing = err != nil
		if !failing && b.moving() || b.leaving.Load() {
			pause = intervalMin
		}
		select {
		case <-time.After(max(pause-time.Since(began), intervalMin)):
		case <-b.nudge:
			// Not immediately: an order that changes nothing is repeated in every response.
			_ = wait.Sleep(ctx, intervalMin-time.Since(began))
		case <-ctx.Done():
		}
	}
	return nil
}

// once sends one heartbeat and dispatches the response, without blocking on the disk. It returns the time until the
// next heartbeat.
func (b *Beat) once(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	report := b.report()
	b.position = report.GetLogPosition()
	r, err := b.meta.ChunkserverHeartbeat(ctx, report)
	switch status.Code(err) {
	case codes.NotFound:
		// The metaserver does not know this chunkserver: its store may have been rolled back, or the machine has
		// rejoined. The copysets stay as they are.
		again := register(ctx, b.meta, b.id, b.cfg, b.cfg.Disk().Capacity)
		if status.Code(again) == codes.PermissionDenied {
			return interval, &RefusedError{Text: status.Convert(again).Message()}
		}
		return interval, errors.Join(err, again)
	case codes.Unauthenticated: // the cluster was closed, which this machine would otherwise never learn
		if b.cfg.LacksCertificate != nil && b.cfg.LacksCertificate() {
			return interval, &RefusedError{Text: status.Convert(err).Message()}
		}
	case codes.PermissionDenied:
		return interval, &RefusedError{Text: status.Convert(err).Message()}
	}
	if err != nil {
		return interval, err
	}
	b.usages.answered(r)
	if report.GetLeaving() && !r.GetTakeoversPending() {
		wait.Signal(b.left)
	}
	pause := interval
	if ms := r.GetIntervalMs(); ms > 0 {
		pause = min(max(time.Duration(ms)*time.Millisecond, intervalMin), intervalMax)
	}
	if b.cfg.PurgePossible != nil {
		b.cfg.PurgePossible(r.GetPurgePossible())
	}
	if b.cfg.Unpaced != nil {
		b.cfg.Unpaced(r.GetUnpaced())
	}
	if b.cfg.Level != nil {
		b.cfg.Level(level.Level(r.GetLevel()))
	}
	if b.cfg.Slow != nil {
		b.cfg.Slow(r.GetDiskSlow())
	}
	if c := r.GetRecords(); b.cfg.Records != nil && len(c) == len(recordcopy.Content{}) {
		b.cfg.Records(recordcopy.Content(c))
	}
	return pause, b.dispatch(r)
}

// dispatch passes a response to the goroutines that execute its orders.
func (b *Beat) dispatch(r *metav1.ChunkserverHeartbeatReply) error {
	a := &response{revision: r.GetElectionRevision(), copied: r.GetCopied()}
	have := b.id.Revision()
	if a.revision < have {
		return fmt.Errorf("chunkserver: rejected orders of election %d: already seen %d", a.revision, have)
	}
	b.exchangeRevocations(r)
	b.cfg.takeReservedOrder(r.GetReservedSpace())
	lost := b.refuse(r.GetLost())
	if b.addresses.update(r) {
		b.cfg.Addresses(b.addresses.current.all)
	}
	a.addresses = b.addresses.current
	var moves, takeovers []*metav1.Order
	for _, o := range r.GetOrders() {
		switch {
		case o.GetTakeOver() != nil || o.GetConfirm() != nil:
			takeovers = append(takeovers, o)
		case o.GetTransfer() != nil || o.GetChange() != nil:
			moves = append(moves, o)
		default:
			a.orders = append(a.orders, o)
		}
	}
	if len(takeovers) > 0 {
		b.offer(b.takeovers, &response{revision: a.revision, orders: takeovers})
	}
	marked := b.id.history.update(r.GetHistory())
	if a.revision > have || len(a.orders) > 0 || b.id.generation.due() || marked || lost || a.copied ||
		!b.id.Confirmed() || b.addresses.unstored() {
		b.offer(b.stores, a)
	}
	if a.revision == have && len(moves) > 0 {
		b.offer(b.moves, &response{orders: moves})
	}
	return nil
}

// offer passes a response to a goroutine. If that is busy, the orders are dropped, and the metaserver repeats them.
func (b *Beat) offer(to chan<- *response, a *response) {
	b.accepted.count(a.orders, 1)
	select {
	case to <- a:
	default:
		b.accepted.count(a.orders, -1)
	}
}

// store persists responses and executes the orders that need the disk, one response at a time.
func (b *Beat) store(ctx context.Context) {
	failing := false
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-b.stores:
			err := b.persist(a)
			if err == nil {
				b.execute(ctx, a.orders)
			}
			b.accepted.count(a.orders, -1)
			if err != nil && !failing {
				b.cfg.Logger.Warn("cannot store the metaserver's response", zap.Error(err))
			}
			failing = err != nil
		}
	}
}

// fence stores an election revision, and returns nil if its orders may be executed.
func (b *Beat) fence(revision int64) error {
	ok, err := b.id.raise(revision)
	if err == nil && !ok {
		return fmt.Errorf("chunkserver: rejected orders of election %d: already seen %d", revision, b.id.Revision())
	}
	return err
}

// persist makes a response durable. Only then may its orders be executed.
func (b *Beat) persist(a *response) error {
	if err := b.fence(a.revision); err != nil {
		return err
	}
	if err := b.storeLost(); err != nil {
		return err
	}
	if !b.id.Confirmed() {
		if err := b.id.origin.confirm(); err != nil {
			return err
		}
		if b.cfg.Confirmed != nil {
			b.cfg.Confirmed()
		}
	}
	if err := errors.Join(b.id.generation.increment(a.copied), b.id.history.persist()); err != nil {
		return err
	}
	return b.addresses.persist(b.id, a.addresses)
}

// move executes the orders that do not need this disk, so that a stalled disk cannot keep leadership here.
func (b *Beat) move(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-b.moves:
			b.execute(ctx, a.orders)
			b.accepted.count(a.orders, -1)
		}
	}
}

// execute runs orders. If any succeeds, the next heartbeat is sent early. A failed order is repeated with the next
// regular heartbeat.
func (b *Beat) execute(ctx context.Context, orders []*metav1.Order) {
	done := false
	for _, o := range orders {
		octx, cancel := context.WithTimeout(ctx, orderTimeout)
		err := b.order(octx, o)
		cancel()
		done = done || err == nil
		if err == nil && (o.GetChange() != nil || o.GetCreate().GetJoin()) {
			b.Stepped()
		}
		// A waiting removal and an impaired link last long, and are reported elsewhere.
		if err != nil && ctx.Err() == nil && !errors.Is(err, multiraft.ErrRemovalWaits) && !errors.Is(err, multiraft.ErrImpaired) {
			b.cfg.Logger.Info("order failed", zap.Uint64("copyset", o.GetCopyset()), zap.Stringer("order", o), zap.Error(err))
		}
	}
	if done {
		b.hurry()
	}
}

// hurry sends the next heartbeat early.
func (b *Beat) hurry() { wait.Signal(b.nudge) }

func (b *Beat) order(ctx context.Context, o *metav1.Order) error {
	id := layout.CopysetID(o.GetCopyset())
	if c := o.GetCreate(); c != nil {
		if c.GetJoin() {
			return b.host.Join(ctx, id, layout.PeerID(c.GetPeer()))
		}
		members := map[layout.PeerID]layout.ChunkserverID{}
		for _, p := range c.GetPeers() {
			members[layout.PeerID(p.GetId())] = layout.ChunkserverID(p.GetChunkserver())
		}
		return b.host.Found(ctx, id, layout.PeerID(c.GetPeer()), members)
	}
	if r := o.GetRemove(); r != nil {
		return b.remove(ctx, id, r)
	}
	if d := o.GetDistrust(); d != nil {
		return b.distrust(id, d)
	}
	if s := o.GetSalvage(); s != nil {
		return b.host.Salvage(ctx, id, multiraft.Salvage{
			Number: s.GetNumber(), Peer: layout.PeerID(s.GetPeer()), Version: s.GetConfVersion(), Term: s.GetTerm(), Empty: s.GetEmpty(),
		})
	}
	g := b.host.Group(id)
	if g == nil {
		return multiraft.ErrNoGroup
	}
	switch {
	case o.GetTransfer() != nil:
		return g.TransferLeader(ctx, layout.PeerID(o.GetTransfer().GetPeer()))
	case o.GetChange() != nil:
		return g.ChangeMembers(ctx, change(o.GetChange()))
	case o.GetConfirm() != nil:
		return g.Confirm(ctx, o.GetConfirm().GetConfVersion(), o.GetConfirm().GetToken())
	case o.GetTakeOver() != nil:
		if layout.PeerID(o.GetTakeOver().GetPeer()) != g.Peer() { // it replaces the peer that had the data
			return multiraft.ErrNoGroup
		}
		return g.TakeOver(ctx, o.GetTakeOver().GetNumber())
	}
	return errors.New("chunkserver: this release does not support the order")
}

// remove deletes a former peer's replica, once a voter has confirmed that it needs none of its blocks.
func (b *Beat) remove(ctx context.Context, id layout.CopysetID, o *metav1.RemoveReplica) error {
	peer := layout.PeerID(o.GetPeer())
	g := b.host.Group(id)
	if g != nil && g.Peer() == peer && !o.GetSalvaged() {
		var voters []layout.ChunkserverID
		for _, cs := range o.GetVoters() {
			voters = append(voters, layout.ChunkserverID(cs))
		}
		if err := g.PrepareRemoval(ctx, voters); err != nil {
			return err
		}
	}
	return b.host.Remove(ctx, id, peer)
}

// distrust stops a replica, unless the digest cited in the order is not the one it computed.
func (b *Beat) distrust(id layout.CopysetID, o *metav1.DistrustReplica) error {
	peer := layout.PeerID(o.GetPeer())
	of := o.GetDigest()
	own := b.cfg.Digest(id)
	if own != nil && own.Peer == peer && own.Index == of.GetIndex() && own.Format == of.GetFormat() && !bytes.Equal(own.Sum[:], of.GetSum()) {
		return fmt.Errorf("chunkserver: peer %d of copyset %d had another digest at index %d", peer, id, own.Index)
	}
	if err := b.host.Distrust(id, peer); err != nil {
		return err
	}
	b.cfg.Logger.Error("replica stopped: it differs from the majority", zap.Uint64("copyset", uint64(id)),
		zap.Uint64("peer", uint64(peer)), zap.Uint64("index", of.GetIndex()))
	return nil
}

func change(o *metav1.ChangeMembers) *copyset.Change {
	c := &copyset.Change{Replaces: o.GetReplaces()}
	for _, m := range o.GetChanges() {
		ch := copyset.MemberChange{Peer: layout.PeerID(m.GetPeer()), Chunkserver: layout.ChunkserverID(m.GetChunkserver())}
		switch m.GetKind() {
		case metav1.MemberChange_KIND_ADD_LEARNER:
			ch.Kind = copyset.AddLearner
		case metav1.MemberChange_KIND_PROMOTE:
			ch.Kind = copyset.Promote
		case metav1.MemberChange_KIND_REMOVE:
			ch.Kind = copyset.Remove
		}
		c.Changes = append(c.Changes, ch)
	}
	return c
}
