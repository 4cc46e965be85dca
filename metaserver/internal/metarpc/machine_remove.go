package metarpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errOwnMachine means that a machine may be removed, but by a metaserver on another one.
var errOwnMachine = errors.New("the active metaserver runs on the machine")

// RemoveMachine implements metav1.TrustServer.
func (ts *trustServer) RemoveMachine(ctx context.Context, r *metav1.RemoveMachineRequest) (*metav1.RemoveMachineReply, error) {
	t := termOf(ctx)
	if err := t.awaitHeartbeats(ctx); err != nil {
		return nil, err
	}
	if m := t.Credentials.Find(r.GetName()); m != nil && !m.Leaving { // this may wait, so it does not hold up other changes
		if err := t.EtcdMembers.CheckRemoval(ctx, m.ID, m.Name); err != nil {
			return nil, err
		}
	}
	err := t.Credentials.Removals.RemoveMachine(ctx, r.GetName(), func(m *auth.Machine) error { return ts.s.checkRemoval(ctx, m, r) })
	if ids, ok := errors.AsType[drivesFirstError](err); ok {
		return &metav1.RemoveMachineReply{Erasing: ids}, t.removeDisks(ctx, ids)
	}
	switch {
	case err == nil || alreadyApplied(ctx, err):
		return &metav1.RemoveMachineReply{}, nil
	case errors.Is(err, errOwnMachine): // the caller retries, and a standby responds
		ts.s.o.Log.Info("stepping down, so that another metaserver can remove this machine", zap.String("machine", r.GetName()))
		t.End()
		return nil, metastore.ErrFenced
	}
	return nil, err
}

// awaitHeartbeats waits until the term is old enough to tell which chunkservers are down.
func (t *activeTerm) awaitHeartbeats(ctx context.Context) error {
	defer awaited.On(ctx, awaited.Named("the chunkservers"))()
	return wait.Until(ctx, freshPoll, func() (bool, error) { return t.Topology.Heard(), nil })
}

// checkRemoval returns why a machine cannot be removed, or nil. Removals are checked one at a time, and each check counts
// the machines that are leaving as gone.
func (s *Server) checkRemoval(ctx context.Context, m *auth.Machine, r *metav1.RemoveMachineRequest) error {
	t := termOf(ctx)
	p := s.viewOf(ctx)
	own := m.ID == s.o.Identity.Machine().ID
	if own && !p.HasStandbyBesides(m.ID) {
		return apierr.New(apierr.Precondition, "the active metaserver runs on %s, and no other machine has a standby: start one, or set up a machine "+
			"with the role metaserver (ashlar machine token), then run the command there", m.Name)
	}
	if !r.GetForce() {
		if err := t.checkCopysets(p, m); err != nil {
			return err
		}
		if err := checkHosts(p, m); err != nil {
			return err
		}
	}
	if !isConfirmed(ctx, r.Confirmed) {
		if err := checkMachineHarm(p, p.MachineByID(m.ID), t.EtcdMembers.Has(m.ID)); err != nil {
			return err
		}
	}
	if own {
		return errOwnMachine
	}
	return t.checkDrives(p, p.MachineByID(m.ID), r)
}

// checkCopysets rejects the removal of a machine that has a voter of a copyset with no quorum elsewhere, and no replica that can
// take over.
func (t *activeTerm) checkCopysets(p *clusterview.View, m *auth.Machine) error {
	s := t.Credentials.State()
	stays := map[layout.ChunkserverID]bool{}
	for _, c := range p.Cluster.Chunkservers {
		on := t.Credentials.Find(s.Chunkservers[uint64(c.ID)])
		works := c.Up && c.DiskError == "" && !c.Orphaned
		needsNoMachine := on == nil && s.Access != auth.AccessClosed
		machineStays := on != nil && !on.Leaving
		stays[c.ID] = works && (needsNoMachine || machineStays)
	}
	var needed []layout.ChunkserverID
	copysets := 0
	stopped := false
	for _, c := range p.Cluster.Copysets {
		var here []layout.ChunkserverID
		elsewhere, takesOver := 0, false
		for _, v := range c.Record.Peers {
			switch r := c.Reports[v.Chunkserver]; {
			case v.Role != placement.Voter:
			case s.Chunkservers[uint64(v.Chunkserver)] == m.ID:
				here = append(here, v.Chunkserver)
			case stays[v.Chunkserver] && r != nil && r.Peer == v.ID && r.Error == "":
				elsewhere++
				takesOver = takesOver || slices.Contains(c.Record.Current(), v)
			}
		}
		if len(here) > 0 && elsewhere <= c.Voters/2 && !takesOver {
			copysets++
			stopped = stopped || c.Live <= c.Voters/2
			needed = append(needed, here...)
		}
	}
	switch {
	case copysets == 0:
		return nil
	case stopped:
		return apierr.New(apierr.Precondition, "%d copysets have no quorum without the chunkservers of %s, whose disks may have the only copy of some data: "+
			"if it has lost only its system disk, join it again with its data disks, without a removal (ashlar machine token prints the command). "+
			"Otherwise first follow the advice of ashlar status, or add --force to revoke the certificate now", copysets, m.Name)
	}
	slices.Sort(needed)
	var drains []string
	for _, id := range slices.Compact(needed) {
		drains = append(drains, fmt.Sprintf("ashlar disk remove %d", id))
	}
	return apierr.New(apierr.Precondition, "%d copysets would have no quorum without the chunkservers of %s, and I/O would stall: first repair the "+
		"problems in ashlar cluster status or move the replicas away (%s), or add --force", copysets, m.Name, strings.Join(drains, "; "))
}

// checkHosts rejects the removal of a supervised machine with a gateway that is the last path of a host.
func checkHosts(p *clusterview.View, m *auth.Machine) error {
	if !slices.ContainsFunc(p.Machines(), func(o *metav1.Machine) bool { return o.GetId() == m.ID && o.GetSupervised() }) {
		return nil
	}
	var stopping []uint64
	var own, hosts []string
	unannounced := false
	for _, g := range p.Cluster.Gateways {
		if g.Up && (g.Machine == m.ID || g.Removing || p.Leaving(g.Machine)) {
			stopping = append(stopping, g.ID)
		}
		if g.Up && g.Machine == m.ID {
			own, unannounced = append(own, g.Name), unannounced || !g.Announced()
		}
	}
	for _, l := range p.LostPaths(stopping...) {
		if (l.GetLast() || unannounced) && slices.Contains(own, l.GetGateway()) {
			hosts = append(hosts, l.GetInitiator())
		}
	}
	hosts = slices.Compact(hosts)
	if len(hosts) == 0 {
		return nil
	}
	remedy := "log in at another gateway (ashlar gateway list has the portals) or log out"
	if unannounced {
		remedy = "migrate the machine's guests or shut them down"
	}
	return apierr.New(apierr.Precondition, "the gateway of %s is the last path of %s: first %s, or add --force",
		m.Name, awaited.List("host", hosts, func(name string) string { return name }), remedy)
}
