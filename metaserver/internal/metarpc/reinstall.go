package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// presentedMax bounds the disks of a joining machine.
const presentedMax = 256

// joiner is a joining machine with the cluster around it.
type joiner struct {
	view *clusterview.View
	// disks are the chunkservers whose disks the machine has proved to have.
	disks []topology.Chunkserver
	// local is the id of the active metaserver's machine.
	local string
}

// newJoiner checks the disks of a joining machine. Early in a term, it waits until it can tell whether their machines,
// and the one with the given name, are down.
func (s *Server) newJoiner(ctx context.Context, name string, disks []*metav1.PresentedDisk) (*joiner, error) {
	if len(disks) > presentedMax {
		return nil, apierr.New(apierr.Invalid, "specify at most %d disks", presentedMax)
	}
	defer awaited.On(ctx, awaited.Named("the machines"))()
	j := &joiner{local: s.o.Identity.Machine().ID}
	err := wait.Until(ctx, freshPoll, func() (bool, error) {
		j.view = s.viewOf(ctx)
		j.disks = provedDisks(j.view, disks)
		concerned := []*metav1.Machine{j.machine(name)}
		for _, c := range j.disks {
			concerned = append(concerned, j.view.MachineOf(c.ID))
		}
		complete := termOf(ctx).Credentials.Followers.Complete()
		return !slices.ContainsFunc(concerned, func(m *metav1.Machine) bool {
			return m.GetState() == apistate.MachineUnknown || m.GetState() == apistate.MachineIdle && !complete
		}), nil
	})
	return j, err
}

// provedDisks returns the chunkservers whose id and uuid are among the disks.
func provedDisks(p *clusterview.View, disks []*metav1.PresentedDisk) (proved []topology.Chunkserver) {
	for _, d := range disks {
		c, ok := p.Servers[layout.ChunkserverID(d.GetChunkserver())]
		if ok && slices.Equal(c.UUID[:], d.GetSecret()) {
			proved = append(proved, c)
		}
	}
	return proved
}

// machine returns the machine with a name, or nil.
func (j *joiner) machine(name string) *metav1.Machine {
	for _, m := range j.view.Machines() {
		if m.GetName() == name {
			return m
		}
	}
	return nil
}

func (j *joiner) isDown(m *metav1.Machine) bool {
	return (m.GetState() == apistate.MachineDown || m.GetState() == apistate.MachineIdle) && m.GetId() != j.local
}

// missing returns the chunkservers of a machine whose disks the joining machine does not have.
func (j *joiner) missing(m *metav1.Machine) (ids []uint64) {
	for _, d := range m.GetDisks() {
		if !slices.ContainsFunc(j.disks, func(c topology.Chunkserver) bool { return uint64(c.ID) == d.GetChunkserver() }) {
			ids = append(ids, d.GetChunkserver())
		}
	}
	return ids
}

// namesake implements auth.CertificateRequest.Namesake.
func (j *joiner) namesake(old *auth.Machine) auth.Namesake {
	m := j.machine(old.Name)
	if m.GetId() != old.ID { // it has joined since the view was taken
		return auth.Namesake{}
	}
	return auth.Namesake{Down: j.isDown(m), Disks: len(m.GetDisks()), Presented: len(m.GetDisks()) - len(j.missing(m))}
}

// knownDisks describes the disks of the joining machine.
func (j *joiner) knownDisks() (out []*metav1.KnownDisk) {
	for _, c := range j.disks {
		m := j.view.MachineOf(c.ID)
		out = append(out, &metav1.KnownDisk{
			Chunkserver: uint64(c.ID), Machine: m.GetName(), MachineDown: j.isDown(m), Up: c.Up || c.Silent,
			Zone: c.Zone, Pool: c.Pool, Address: c.Address,
		})
	}
	return out
}

// former describes the machine with a name, or returns nil if there is none or it is running.
func (j *joiner) former(name string) *metav1.FormerMachine {
	m := j.machine(name)
	if !j.isDown(m) {
		return nil
	}
	out := &metav1.FormerMachine{Zone: m.GetZone(), MissingChunkservers: j.missing(m)}
	for _, g := range j.view.Cluster.Gateways {
		// After an interrupted join, the gateway still belongs to the revoked certificate.
		if g.Machine == m.GetId() || g.Name == name && !g.Up && out.GetGateway() == "" {
			out.Gateway = g.Name
			out.Portals = g.Addresses()
			out.Unannounced = !g.Announced()
		}
	}
	return out
}
