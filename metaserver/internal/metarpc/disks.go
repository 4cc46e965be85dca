package metarpc

import (
	"context"
	"slices"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ReportDisks implements metav1.TrustServer.
func (ts *trustServer) ReportDisks(ctx context.Context, r *metav1.ReportDisksRequest) (*metav1.ReportDisksReply, error) {
	t := termOf(ctx)
	from := new(trust.CallerOf(ctx).Machine)
	known := t.identifyDevices(r)
	report, err := t.Inventory.Disks.Report(from, r)
	if err != nil {
		return nil, err
	}
	orders, done := t.Inventory.Disks.Additions(from.ID)
	for _, a := range done { // their callers may have left
		if err := ts.s.finishAddition(ctx, a); err != nil {
			ts.s.o.Log.Debug("cannot remove a replaced disk yet", zap.Error(err))
		}
	}
	servers := t.Topology.Chunkservers.Presences()
	if err := t.storeDiskUUIDs(ctx, from, report.GetDisks(), servers); err != nil {
		ts.s.o.Log.Debug("cannot store the UUID of a disk yet", zap.Error(err))
	}
	ids := report.Named()
	for id, c := range servers {
		if t.machineOf(c) == from.ID {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	out := &metav1.ReportDisksReply{Additions: orders, ChunkserverByUuid: known}
	if keys, unsaved := t.Credentials.DiskKeys(); len(keys) > 1 && !unsaved {
		out.DiskKeysId = keys.ID()
	}
	for _, id := range slices.Compact(ids) {
		out.Chunkservers = append(out.Chunkservers, t.diskUse(from, id, servers))
	}
	return out, nil
}

// identifyDevices sets the chunkserver of each device that has a UUID, and returns those that it has found.
func (t *activeTerm) identifyDevices(r *metav1.ReportDisksRequest) map[string]uint64 {
	known := map[string]uint64{}
	for _, d := range r.GetDevices() {
		if d.GetUuid() == "" {
			continue
		}
		var drive blockdev.Drive
		if !d.GetPart() { // a guest's logical volume may be on the same drive as a disk
			drive = blockdev.Drive{Model: d.GetModel(), Serial: d.GetSerial()}
		}
		d.Chunkserver = uint64(t.Topology.Chunkservers.WithDisk(d.GetUuid(), drive))
		if d.GetChunkserver() != 0 {
			known[d.GetUuid()] = d.GetChunkserver()
		}
	}
	return known
}

// storeDiskUUIDs stores the UUIDs of a machine's own disks. A missing disk supplies one that the cluster lacks, because it may
// have moved already. Only a disk that serves replaces one.
func (t *activeTerm) storeDiskUUIDs(ctx context.Context, from *trust.Machine, disks []*metav1.ReportedDisk, servers map[layout.ChunkserverID]topology.Presence) error {
	for _, d := range disks {
		c, registered := servers[layout.ChunkserverID(d.GetChunkserver())]
		if !registered || d.GetUuid() == "" || d.GetUuid() == c.DiskUUID || t.machineOf(c) != from.ID {
			continue
		}
		if c.DiskUUID != "" && (!c.Serves || d.GetMissing()) {
			continue
		}
		if err := t.Topology.Chunkservers.SetDiskUUID(ctx, c.ID, d.GetUuid()); err != nil {
			return err
		}
	}
	return nil
}

// machineOf returns the id of a chunkserver's machine, or "". The location stands in for restored metadata that lacks the owner.
func (t *activeTerm) machineOf(c topology.Presence) string {
	owner := t.Credentials.State().Chunkservers[uint64(c.ID)]
	if owner != "" || c.Location == nil || c.Orphaned {
		return owner
	}
	if m := t.Credentials.Find(c.Location.Machine); m != nil {
		return m.ID
	}
	return ""
}

// diskUse decides what a machine may do with the disk of a chunkserver. The machine's report must have been recorded
// before, so that of two machines that see the disk, at least the later one learns of the other.
func (t *activeTerm) diskUse(from *trust.Machine, id layout.ChunkserverID, servers map[layout.ChunkserverID]topology.Presence) *metav1.DiskUse {
	out := &metav1.DiskUse{Chunkserver: uint64(id)}
	c, registered := servers[id]
	owner := t.machineOf(c)
	out.Pool = c.Pool
	out.Erase = t.Topology.Chunkservers.Erases(id)
	out.Here = owner == from.ID
	if c.Location != nil {
		out.Machine = c.Location.Machine
		if out.GetHere() {
			out.Dir = c.Location.Dir
		}
	}
	steady, other := t.Inventory.Disks.Sight(from.ID, id)
	caller := t.Credentials.Find(from.ID)
	switch {
	case t.Topology.Chunkservers.WasRemoved(id):
		out.State = apistate.UseRemoved
	case !registered:
		out.State = apistate.UseUnregistered
	case c.Removing && !c.Orphaned && t.Topology.Chunkservers.MayStop(id): // another machine may take the disk of a removed one
		out.State = apistate.UseRemoving
	case c.Serves && !out.GetHere():
		out.State = apistate.UseElsewhere
	case other != "":
		out.State = apistate.UseElsewhere
		if m := t.Credentials.Find(other); m != nil {
			out.Machine = m.Name
		}
	case !steady || c.Unknown || caller == nil || caller.Leaving || !from.Has(trust.Chunkserver):
		out.State = apistate.UseUndecided
	default:
		out.State = apistate.UseAvailable
	}
	return out
}

// ListDisks implements metav1.AdminServer.
func (a *adminServer) ListDisks(ctx context.Context, _ *metav1.ListDisksRequest) (*metav1.ListDisksReply, error) {
	return a.s.viewOf(ctx).DiskList(), nil
}

// Disks returns the disks of the cluster for the metrics, or nil if this metaserver is not active.
func (s *Server) Disks(ctx context.Context) []*metav1.Disk {
	t := s.enter()
	if t == nil {
		return nil
	}
	defer t.calls.Done()
	return s.viewOf(context.WithValue(ctx, termKey{}, t)).DiskList().GetDisks()
}

// RemoveDisk implements metav1.AdminServer.
func (a *adminServer) RemoveDisk(ctx context.Context, r *metav1.RemoveDiskRequest) (*metav1.Disk, error) {
	id := layout.ChunkserverID(r.GetId())
	servers := termOf(ctx).Topology.Chunkservers
	p := a.s.viewOf(ctx)
	var err error
	switch c, ok := p.Servers[id]; {
	case !ok:
		err = topology.NoDisk(id)
	case r.GetCancel():
		err = servers.Drain(ctx, id, true)
	default:
		err = servers.RemoveDisk(ctx, id, topology.RemovalOptions{Intact: intact(ctx, p, c), Anyway: r.GetAnyway(), KeepData: r.GetKeepData()})
	}
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	p = a.s.viewOf(ctx)
	if c, ok := p.Servers[id]; ok {
		return p.Disk(c), nil
	}
	return &metav1.Disk{Id: r.GetId(), State: apistate.DiskRemoving, Releasable: true, Health: apistate.DriveUnknown}, nil // already deleted
}

// intact is View.DiskIntact. Until the disk agents have had the time to report, only a failed disk counts as dead.
func intact(ctx context.Context, p *clusterview.View, c topology.Chunkserver) bool {
	return p.DiskIntact(c) || !termOf(ctx).Inventory.Disks.Settled() && c.DiskError == ""
}
