package metarpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// additionIDMax and serialMax bound the id and the serial number of AddDisk, in bytes.
	additionIDMax, serialMax = 64, 255
	// serveWaitMax bounds how long AddDisk is pending after the agent has started the chunkserver.
	serveWaitMax = time.Minute
)

// AddDisk implements metav1.AdminServer.
func (a *adminServer) AddDisk(ctx context.Context, r *metav1.AddDiskRequest) (*metav1.AddDiskReply, error) {
	if err := checkAddition(r); err != nil {
		return nil, err
	}
	t := termOf(ctx)
	add, known := t.Inventory.Disks.Addition(r.GetId())
	switch {
	case known && !proto.Equal(add.Request, r):
		return nil, apierr.New(apierr.Invalid, "the id %q belongs to another request: choose a random one", r.GetId())
	case !known && (!t.Inventory.Disks.Settled() || !t.Topology.Heard() || awaitsAgent(ctx, r.GetMachine())):
		return &metav1.AddDiskReply{Pending: true}, nil
	case !known:
		if err := a.s.beginAddition(ctx, r); err != nil {
			return nil, err
		}
		add, _ = t.Inventory.Disks.Addition(r.GetId())
	}
	if add.Status.GetState() == apistate.OrderDone && !add.Finished {
		if err := a.s.finishAddition(ctx, add); err != nil {
			return nil, err
		}
		add, _ = t.Inventory.Disks.Addition(r.GetId())
	}
	return a.s.additionReply(ctx, add)
}

// awaitsAgent reports whether the disk agent of a machine may not have found this metaserver yet.
func awaitsAgent(ctx context.Context, machine string) bool {
	t := termOf(ctx)
	m := t.Credentials.Find(machine)
	return machine != "" && m != nil && t.Inventory.Disks.Expected(m.ID)
}

func checkAddition(r *metav1.AddDiskRequest) error {
	if id := r.GetId(); id == "" || names.Clean(id, additionIDMax) != id {
		return apierr.New(apierr.Invalid, "the id must be printable text of 1 to %d bytes", additionIDMax)
	}
	if serial := r.GetSerial(); serial == "" || names.Clean(serial, serialMax) != serial {
		return apierr.New(apierr.Invalid, "%.80q is not a serial number: see ashlar disk list", serial)
	}
	return nil
}

// beginAddition validates a request, and then hands it to the machine. It continues an addition that an earlier term or an
// earlier request has begun.
func (s *Server) beginAddition(ctx context.Context, r *metav1.AddDiskRequest) error {
	t := termOf(ctx)
	p := s.viewOf(ctx)
	machines := p.Machines()
	if r.GetMachine() != "" {
		m := t.Credentials.Find(r.GetMachine())
		if m == nil {
			return apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list", r.GetMachine())
		}
		machines = []*metav1.Machine{p.MachineByID(m.ID)}
	}
	add, resumed := orderedBefore(p, machines, r)
	var err error
	if !resumed {
		if add, err = findDrive(p, machines, r); err != nil {
			return err
		}
	}
	if add.Pool, err = checkPoolAndReplaced(ctx, p, add); err != nil {
		return err
	}
	if !resumed {
		if err := checkUnneeded(ctx, p, r.GetSerial()); err != nil {
			return err
		}
		if err := t.Audit.Note(ctx); err != nil {
			return err
		}
	}
	return t.Inventory.Disks.Add(add)
}

// orderedBefore returns the addition of a request whose order a disk agent has got already.
func orderedBefore(p *clusterview.View, machines []*metav1.Machine, r *metav1.AddDiskRequest) (inventory.Addition, bool) {
	for _, m := range machines {
		for _, status := range p.DiskReport(m).GetAdditions() {
			if status.GetId() == r.GetId() {
				return inventory.Addition{Request: r, Machine: m.GetId(), Status: status}, true
			}
		}
	}
	return inventory.Addition{}, false
}

// findDrive returns the addition of the only drive with the request's serial number. It is done if the drive is a disk already.
func findDrive(p *clusterview.View, machines []*metav1.Machine, r *metav1.AddDiskRequest) (inventory.Addition, error) {
	add := inventory.Addition{Request: r}
	var devices []*metav1.OtherDevice
	var places []string
	for _, m := range machines {
		for _, d := range p.Devices(m) {
			if d.GetSerial() == r.GetSerial() {
				add.Machine = m.GetId()
				devices = append(devices, d)
				places = append(places, m.GetName()+":"+d.GetDevice())
			}
		}
	}
	switch len(devices) {
	case 0:
		return addedBefore(p, machines, r)
	case 1:
		return add, checkFree(p.MachineByID(add.Machine), devices[0], r.GetErase())
	}
	return add, apierr.New(apierr.Precondition, "several devices have the serial number %s (%s): name the machine, or add the drive on it "+
		"by its device (ashlar disk add DEVICE --format)", r.GetSerial(), strings.Join(places, ", "))
}

// checkFree returns why a device cannot be added from another machine.
func checkFree(m *metav1.Machine, d *metav1.OtherDevice, erase bool) error {
	switch {
	case m.GetLeaving():
		return apierr.New(apierr.Precondition, "machine %s is being removed: plug the drive into another one", m.GetName())
	case !slices.Contains(m.GetRoles(), clusterview.RoleChunkserver):
		return apierr.New(apierr.Precondition, "machine %s does not have the role chunkserver: plug the drive into one that has", m.GetName())
	case !d.GetFree() && !d.GetUnknownData():
		return apierr.New(apierr.Precondition, "%s of %s %s, and only a blank drive can be added by its serial number: see ashlar disk add --help",
			d.GetDevice(), m.GetName(), cmp.Or(d.GetReason(), "is not blank"))
	case d.GetUnknownData() && !erase:
		return apierr.New(apierr.Precondition, "%s of %s has unknown data, which formatting would destroy: use a blank drive or, if that data is "+
			"no longer needed, %s", d.GetDevice(), m.GetName(), action.EraseDrive.Say("add --erase"))
	}
	return nil
}

// checkUnneeded refuses the drive of a disk that cannot be given up. A drive whose superblock is damaged has no signature.
func checkUnneeded(ctx context.Context, p *clusterview.View, serial string) error {
	for _, c := range p.Cluster.Chunkservers {
		if !isOnDrive(c, serial) {
			continue
		}
		if err := termOf(ctx).Topology.Chunkservers.CheckReplace(c.ID, p.DiskIntact(c)); err != nil {
			return apierr.New(apierr.Precondition, "the drive %s has no file system, but is disk %d, which may only be damaged: %v", serial, c.ID, err)
		}
	}
	return nil
}

// isOnDrive reports whether the disk of a chunkserver was last seen on the drive with a serial number.
func isOnDrive(c topology.Chunkserver, serial string) bool {
	return c.Location != nil && slices.ContainsFunc(c.Location.Drives, func(d blockdev.Drive) bool { return d.Serial == serial })
}

// addedBefore returns a done addition if the drive of a request is a disk of one of the machines, and otherwise why it is unknown.
func addedBefore(p *clusterview.View, machines []*metav1.Machine, r *metav1.AddDiskRequest) (inventory.Addition, error) {
	for _, c := range slices.Backward(p.Cluster.Chunkservers) {
		m := p.MachineOf(c.ID)
		if !isOnDrive(c, r.GetSerial()) || !slices.Contains(machines, m) {
			continue
		}
		if c.Draining || !p.DiskIntact(c) || uint64(c.ID) == r.GetReplaces() {
			return inventory.Addition{}, apierr.New(apierr.Precondition, "the drive %s is disk %d of %s, and not a free one: see ashlar disk list",
				r.GetSerial(), c.ID, m.GetName())
		}
		status := &metav1.DiskOrderStatus{State: apistate.OrderDone, Chunkserver: uint64(c.ID), Warnings: []string{"The drive had been added before."}}
		return inventory.Addition{Request: r, Machine: m.GetId(), Status: status}, nil
	}
	if r.GetMachine() != "" && p.DiskReport(machines[0]) == nil {
		return inventory.Addition{}, errAgentSilent(machines[0].GetName())
	}
	return inventory.Addition{}, apierr.New(apierr.NotFound, "there is no drive with the serial number %s on %s: see ashlar disk list",
		r.GetSerial(), cmp.Or(r.GetMachine(), "any machine"))
}

func errAgentSilent(machine string) error {
	return apierr.New(apierr.Precondition, "the disk agent of %s does not report: run systemctl status ashlar-disks there, or add the drive there "+
		"by its device (ashlar disk add DEVICE --format)", machine)
}

// checkPoolAndReplaced returns the pool of an addition, or why its pool or the disk that it replaces is unsuitable.
func checkPoolAndReplaced(ctx context.Context, p *clusterview.View, add inventory.Addition) (string, error) {
	t := termOf(ctx)
	pool := add.Request.GetPool()
	id := layout.ChunkserverID(add.Request.GetReplaces())
	added, exists := p.Servers[layout.ChunkserverID(add.Status.GetChunkserver())]
	switch old, ok := p.Servers[id]; {
	case id == 0 || exists && t.Topology.Chunkservers.WasRemoved(id):
	case !ok:
		return "", topology.NoDisk(id)
	case pool != "" && pool != old.Pool:
		return "", apierr.New(apierr.Invalid, "disk %d is in pool %q, so a disk in pool %q cannot take its data: name no pool", id, old.Pool, pool)
	default:
		pool = old.Pool
		if err := t.Topology.Chunkservers.CheckReplace(id, p.DiskIntact(old)); err != nil {
			return "", err
		}
	}
	if exists && pool != "" && pool != added.Pool {
		return "", apierr.New(apierr.Precondition, "the drive is already disk %d in pool %q: see ashlar disk list", added.ID, added.Pool)
	}
	if _, ok := t.Topology.Pools.Get(pool); !ok && pool != "" && pool != topology.DefaultPool {
		return "", topology.NoPool(pool)
	}
	return pool, nil
}

// finishAddition removes the disk that a done addition replaces, if the new one serves.
func (s *Server) finishAddition(ctx context.Context, add inventory.Addition) error {
	t := termOf(ctx)
	p := s.viewOf(ctx)
	id := layout.ChunkserverID(add.Status.GetChunkserver())
	if c := p.Servers[id]; !c.Up || c.DiskError != "" || p.MachineOf(id).GetId() != add.Machine {
		return nil
	}
	refusal := ""
	if old, ok := p.Servers[layout.ChunkserverID(add.Request.GetReplaces())]; ok && old.ID != id {
		audited := metastore.Bookkeeping(ctx) // when the addition began
		o := topology.RemovalOptions{Intact: p.DiskIntact(old), KeepData: add.Request.GetKeepData()}
		switch err := t.Topology.Chunkservers.RemoveDisk(audited, old.ID, o); {
		case apierr.Is(err, apierr.Precondition):
			command := fmt.Sprint("ashlar disk remove ", old.ID)
			if o.KeepData {
				command += " --keep-data"
			}
			refusal = fmt.Sprintf("Disk %d stays: %v. Then run %s.", old.ID, err, command)
		case err != nil && !apierr.Is(err, apierr.NotFound):
			return err
		}
	}
	t.Inventory.Disks.Finish(add.Request.GetId(), refusal)
	return nil
}

// additionReply returns the state of an addition.
func (s *Server) additionReply(ctx context.Context, add inventory.Addition) (*metav1.AddDiskReply, error) {
	p := s.viewOf(ctx)
	m := p.MachineByID(add.Machine)
	c, exists := p.Servers[layout.ChunkserverID(add.Status.GetChunkserver())]
	switch state := add.Status.GetState(); {
	case add.Finished && exists:
		out := &metav1.AddDiskReply{Disk: p.Disk(c), Warnings: slices.Clone(add.Status.GetWarnings())}
		if add.Refusal != "" {
			out.Warnings = append(out.Warnings, add.Refusal)
		}
		return out, nil
	case state == apistate.OrderFailed:
		return nil, apierr.New(apierr.Precondition, "%s cannot add the drive: %s", m.GetName(), add.Status.GetError())
	case state == apistate.OrderDone && s.o.Identity.Now().Sub(add.Since) > serveWaitMax:
		return nil, apierr.New(apierr.Precondition, "%s has added the drive as disk %d, but it does not serve: see ashlar status",
			m.GetName(), add.Status.GetChunkserver())
	case state != apistate.OrderDone && p.DiskReport(m) == nil:
		termOf(ctx).Inventory.Disks.Abandon(add.Request.GetId())
		return nil, errAgentSilent(cmp.Or(m.GetName(), "the machine"))
	}
	return &metav1.AddDiskReply{Pending: true, Step: add.Status.GetStep()}, nil
}
