package metarpc

import (
	"cmp"
	"context"
	"net"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// nodeServer serves chunkservers and gateways.
type nodeServer struct {
	metav1.UnimplementedNodeServer
	s *Server
}

// clusterID decodes a cluster id. An empty one yields the zero id.
func clusterID(b []byte) (topology.ClusterID, error) {
	var id topology.ClusterID
	if len(b) != 0 && len(b) != len(id) {
		return id, apierr.New(apierr.Invalid, "a cluster id must have %d bytes, not %d", len(id), len(b))
	}
	copy(id[:], b)
	return id, nil
}

func (n *nodeServer) RegisterChunkserver(ctx context.Context, r *metav1.RegisterChunkserverRequest) (*metav1.RegisterChunkserverReply, error) {
	cluster, err := clusterID(r.GetClusterId())
	if err != nil {
		return nil, err
	}
	reg := topology.Registration{
		ID: layout.ChunkserverID(r.GetId()), Cluster: cluster, Address: r.GetAddress(), AdminAddress: r.GetAdminAddress(),
		Pool: r.GetPool(), Zone: r.GetZone(), Server: r.GetServer(), Version: r.GetVersion(), Capacity: r.GetCapacity(),
		Level: level.Level(r.GetLevel()), Remote: isRemote(ctx), Newest: r.GetNewest(), Location: clusterview.DiskLocation(r.GetLocation()),
		DirReport: topology.DirReport{
			Run: r.GetRun(), Origin: r.GetLogOrigin(), Position: max(r.GetLogOrigin(), r.GetLogPosition()), OriginOnly: r.GetLogPosition() == 0,
			Generation: r.GetGeneration(), From: remoteAddress(ctx),
		},
	}
	if len(r.GetUuid()) != len(reg.UUID) {
		return nil, apierr.New(apierr.Invalid, "a chunkserver's uuid must have %d bytes, not %d", len(reg.UUID), len(r.GetUuid()))
	}
	copy(reg.UUID[:], r.GetUuid())
	t := termOf(ctx)
	if cluster == t.Topology.Cluster() {
		if err := t.History.Check(ctx, r.GetHistory(), 0); err != nil {
			return nil, err
		}
	}
	id, err := t.Topology.Chunkservers.Register(ctx, reg)
	if err != nil {
		return nil, err
	}
	n.bind(ctx, id)
	if reg.OriginOnly { // a process that registers again sends its position
		t.daemonStarted(ctx, "chunkserver "+id.String(), reg.Version)
	}
	own := t.Topology.Cluster()
	return &metav1.RegisterChunkserverReply{Id: uint64(id), ClusterId: own[:]}, nil
}

// remoteAddress returns the caller's address, or "" if it is a loopback address.
func remoteAddress(ctx context.Context) string {
	from := callerAddress(ctx)
	if ip := net.ParseIP(from); ip == nil || ip.IsLoopback() {
		return ""
	}
	return from
}

func (n *nodeServer) ChunkserverHeartbeat(ctx context.Context, r *metav1.ChunkserverHeartbeatRequest) (*metav1.ChunkserverHeartbeatReply, error) {
	cluster, err := clusterID(r.GetClusterId())
	if err = cmp.Or(err, n.ownChunkserver(ctx, r.GetId())); err != nil {
		return nil, err
	}
	b := &topology.Heartbeat{
		ID: layout.ChunkserverID(r.GetId()), Cluster: cluster, Address: r.GetAddress(), AdminAddress: r.GetAdminAddress(),
		Version: r.GetVersion(), Level: level.Level(r.GetLevel()), Time: wallTime(r.GetTimeUnixMs()), Capacity: r.GetCapacity(), Used: r.GetUsed(),
		DiskError: r.GetDiskError(), Disk: clusterview.DiskHealth(r.GetDisk()), Space: clusterview.DiskSpace(r.GetSpace()), Revision: r.GetElectionRevision(),
		Stopping: r.GetStopping(), Leaving: r.GetLeaving(), Lost: clusterview.LostReport(r), Location: clusterview.DiskLocation(r.GetLocation()),
		Reserved: reservedReport(r.GetReservedSpace()),
		DirReport: topology.DirReport{
			Run: r.GetRun(), Origin: r.GetLogOrigin(), Position: r.GetLogPosition(), Generation: r.GetGeneration(), From: remoteAddress(ctx),
		},
	}
	for _, id := range r.GetAwaitingPurge() {
		b.AwaitingPurge = append(b.AwaitingPurge, layout.ChunkserverID(id))
	}
	b.Copysets = make([]topology.CopysetReport, 0, len(r.GetCopysets()))
	for _, c := range r.GetCopysets() {
		rep, err := clusterview.Report(c)
		if err != nil {
			return nil, err
		}
		b.Copysets = append(b.Copysets, rep)
	}
	t := termOf(ctx)
	if cluster == t.Topology.Cluster() {
		if err := t.History.Check(ctx, r.GetHistory(), r.GetElectionRevision()); err != nil {
			return nil, err
		}
	}
	a, err := t.Topology.Chunkservers.Heartbeat(ctx, b)
	if err != nil {
		return nil, err
	}
	t.Topology.ReportLinks(placement.Daemon{Chunkserver: b.ID}, clusterview.Links(r.GetLinks(), r.GetRun()))
	t.stats.chunkserver(b.ID, r.GetFigures(), r.GetScrub())
	n.bind(ctx, b.ID)
	out := &metav1.ChunkserverHeartbeatReply{
		ElectionRevision: t.Topology.Revision(), IntervalMs: uint32(a.Interval.Milliseconds()), DiskSlow: a.Slow,
		KeepsUsage: !a.UsageDropped, Copied: a.Copied, History: t.History.Mark(), PurgePossible: t.Catalog.Trash.PurgePossible(b.ID),
		Lost: layout.Numbers(a.Lost), Level: uint32(t.Level), TakeoversPending: a.TakeoversPending, Unpaced: layout.Numbers(a.Unpaced),
		ReservedSpace: reservedOrder(a.Reserved, t.Level),
	}
	t.exchangeRevocations(b.ID, clusterview.RevocationsReport(r.GetRevocations()), out)
	if r.GetKeepsRecords() && r.GetDiskError() == "" && t.keepers.Chosen(b.ID, t.Topology.Chunkservers.Zone(b.ID), time.Now()) {
		if f, _, ok := n.s.o.LatestBackup(); ok {
			out.Records = f.Content[:]
		}
	}
	for _, o := range a.Orders {
		out.Orders = append(out.Orders, clusterview.Order(o))
	}
	for _, o := range a.Salvages {
		out.Orders = append(out.Orders, clusterview.SalvageOrder(o))
	}
	addresses, sum := t.Topology.Chunkservers.AddressesSince(r.GetAddressesSum())
	out.AddressesSum = sum
	for id, a := range addresses {
		out.Addresses = append(out.Addresses, &metav1.ChunkserverAddress{Id: uint64(id), Address: a})
	}
	return out, nil
}

// exchangeRevocations takes a chunkserver's list of revoked credentials if the metadata may lack some, and then keeps it current.
func (t *activeTerm) exchangeRevocations(id layout.ChunkserverID, report *auth.RevocationsReport, out *metav1.ChunkserverHeartbeatReply) {
	revocations := t.Credentials.Revocations
	wanted, heard := revocations.Hear(auth.Keeper{Chunkserver: id}, report)
	out.RevocationsWanted = wanted
	if heard && t.Level >= level.Safeguards && revocations.Differs(report) {
		out.Revocations = &metav1.Revocations{Ids: t.Credentials.State().Revoked}
	}
}

// wallTime converts Unix milliseconds to a time, and 0 to the zero time.
func wallTime(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func (n *nodeServer) RegisterGateway(ctx context.Context, r *metav1.RegisterGatewayRequest) (*metav1.RegisterGatewayReply, error) {
	return registerGateway(ctx, r, false)
}

func (n *nodeServer) RegisterUnannouncedGateway(ctx context.Context, r *metav1.RegisterGatewayRequest) (*metav1.RegisterGatewayReply, error) {
	return registerGateway(ctx, r, true)
}

func registerGateway(ctx context.Context, r *metav1.RegisterGatewayRequest, unannounced bool) (*metav1.RegisterGatewayReply, error) {
	t := termOf(ctx)
	g, err := t.Topology.Gateways.Register(ctx, topology.GatewayRegistration{
		Name: r.GetName(), Portals: r.GetPortals(), AdminAddress: r.GetAdminAddress(), Version: r.GetVersion(),
		Level: level.Level(r.GetLevel()), From: callerAddress(ctx), Machine: trust.CallerOf(ctx).ID, Unannounced: unannounced,
	})
	if err != nil {
		return nil, err
	}
	t.daemonStarted(ctx, "gateway "+g.Name, r.GetVersion())
	own := t.Topology.Cluster()
	return &metav1.RegisterGatewayReply{
		Id: g.ID, Tpgt: uint32(g.TPGT), RelativePort: uint32(g.RelativePort), ClusterId: own[:],
	}, nil
}

func (n *nodeServer) GatewayHeartbeat(ctx context.Context, r *metav1.GatewayHeartbeatRequest) (*metav1.GatewayHeartbeatReply, error) {
	t := termOf(ctx)
	if mark := r.GetHistory(); t.History.Ours(mark) {
		if err := t.History.Check(ctx, mark, r.GetExportsRevision()>>termBits); err != nil {
			return nil, err
		}
	}
	for _, refused := range r.GetRefused() {
		id := layout.VolumeID(refused.GetVolume())
		seen := layout.AccessGeneration(refused.GetAccessGeneration())
		if err := t.History.CheckAccess(ctx, id, seen, t.Catalog.Volumes.Access(id)); err != nil {
			return nil, err
		}
	}
	if r.GetLeaving() {
		t.shares.Release(r.GetId())
		return &metav1.GatewayHeartbeatReply{}, t.Topology.Gateways.Leave(r.GetId())
	}
	interval, err := t.Topology.Gateways.Heartbeat(r.GetId(), wallTime(r.GetTimeUnixMs()), topology.GatewayHeartbeat{
		Sessions: r.GetSessions(), Version: r.GetVersion(), Level: level.Level(r.GetLevel()), Refusing: r.GetRefusing(), From: callerAddress(ctx),
		Conflicts: nameConflicts(r.GetNameConflicts()), DownPortals: downPortals(r.GetDownPortals()), NoLink: r.GetNoLink(),
		Waits: clusterview.WaitingCommands(r.GetWaits()),
	})
	if err != nil {
		return nil, err
	}
	if r.GetLinks() != nil {
		t.Exports.links.record(r)
		links := clusterview.Links(t.Exports.links.inUse(r.GetLinks()), 0)
		links.Reached = t.overdueReachedBy(r.GetId())
		links.Hosts = t.Inventory.Paths.Working(r.GetId())
		t.Topology.ReportLinks(placement.Daemon{Gateway: r.GetId()}, links)
	}
	t.stats.gateway(r.GetId(), r.GetTraffic())
	t.Exports.confirmed(r.GetId(), r.GetExportsRevision())
	if err := t.Topology.Gateways.Bind(ctx, r.GetId(), trust.CallerOf(ctx).ID); err != nil { // the next heartbeat retries
		n.s.o.Log.Debug("cannot store the machine of a gateway yet", zap.Error(err))
	}
	reply := &metav1.GatewayHeartbeatReply{IntervalMs: uint32(interval.Milliseconds()), History: t.History.Mark(), Level: uint32(t.Level)}
	var ids []layout.VolumeID
	for _, id := range r.GetSpaceVolumes() {
		ids = append(ids, layout.VolumeID(id))
	}
	switch {
	case len(ids) > 0:
		reply.Space = clusterview.Spaces(t.Topology.ViewOf(ids...), t.Catalog.ViewOf(ids...).Volumes)
	case r.GetSpace():
		reply.Space = clusterview.Spaces(t.Topology.View(), t.Catalog.Volumes.List(nil))
	}
	return reply, nil
}

func (n *nodeServer) WatchExports(r *metav1.WatchExportsRequest, stream grpc.ServerStreamingServer[metav1.Exports]) error {
	ctx := stream.Context()
	t := termOf(ctx)
	if t.Topology.Gateways.Name(r.GetGateway()) == "" {
		return apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	// A gateway that was cut off when the level rose is still running, and would misread the exports.
	if level.Level(r.GetLevel()) < t.Level {
		return apierr.New(apierr.Precondition, "gateway %d runs a release that is too old for feature level %d: install the release that the "+
			"metaservers run, and restart it", r.GetGateway(), t.Level)
	}
	var sent *metav1.Exports
	for {
		e, next := t.Exports.last()
		if !t.Valid() { // the gateway reconnects, and gets the exports if the term continues
			return metastore.ErrFenced
		}
		if e != nil {
			var parts []*metav1.Exports
			parts, sent = t.Exports.parts(sent)
			for _, p := range parts {
				if err := stream.Send(p); err != nil {
					return err
				}
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-next:
		}
	}
}

func (n *nodeServer) Attach(ctx context.Context, r *metav1.AttachRequest) (*metav1.AttachReply, error) {
	t := termOf(ctx)
	if t.Topology.Gateways.Name(r.GetGateway()) == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	a, access, err := t.Catalog.Attachments.Attach(ctx, r.GetGateway(), layout.VolumeID(r.GetVolume()), r.GetInitiator(),
		r.GetBinding(), layout.Epoch(r.GetHad()), layout.Epoch(r.GetSeen()))
	if err != nil {
		return nil, err
	}
	t.Catalog.Moves.MakeWay(ctx, layout.VolumeID(r.GetVolume()))
	return &metav1.AttachReply{InitiatorId: uint64(a.InitiatorID), Epoch: uint64(a.Epoch), AccessGeneration: uint64(access)}, nil
}

func (n *nodeServer) Number(ctx context.Context, r *metav1.NumberRequest) (*metav1.NumberReply, error) {
	t := termOf(ctx)
	if t.Topology.Gateways.Name(r.GetGateway()) == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	id, epoch, err := t.Catalog.Attachments.Number(ctx, layout.VolumeID(r.GetVolume()), r.GetInitiator(), r.GetBinding())
	if err != nil {
		return nil, err
	}
	return &metav1.NumberReply{InitiatorId: uint64(id), Epoch: uint64(epoch)}, nil
}

// ownChunkserver rejects the heartbeat of a chunkserver that is registered to another machine. If the disk was moved,
// the chunkserver then registers again, which proves that the machine has the directory.
func (n *nodeServer) ownChunkserver(ctx context.Context, id uint64) error {
	caller := trust.CallerOf(ctx)
	s := termOf(ctx).Credentials.State()
	if own, ok := s.Chunkservers[id]; !ok || own == caller.ID || s.Access != auth.AccessClosed {
		return nil
	}
	return n.s.o.Identity.Refuse(&caller, "ChunkserverHeartbeat",
		apierr.New(apierr.NotFound, "chunkserver %d is registered to a machine other than %q: register first", id, caller.Name))
}

// bind records the machine of a chunkserver. If that fails, the next heartbeat retries.
func (n *nodeServer) bind(ctx context.Context, id layout.ChunkserverID) {
	t := termOf(ctx)
	machine := trust.CallerOf(ctx).ID
	err := t.Credentials.Bind(ctx, uint64(id), machine)
	if m := t.Credentials.Find(machine); err == nil && (m == nil || !m.Leaving) && !t.Credentials.State().HasRemoved(machine) {
		err = t.Topology.Chunkservers.TakeBack(ctx, id)
	}
	if err != nil {
		n.s.o.Log.Debug("cannot store the machine of a chunkserver yet", zap.Error(err))
	}
}
