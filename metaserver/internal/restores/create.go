package restores

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const (
	// standbysMax bounds the standbys of a cluster.
	standbysMax = 2000
	// listedMax bounds the items that an error lists.
	listedMax = 10
)

// CreateRequest asks for a standby. metav1.CreateStandbyRequest explains the fields.
type CreateRequest struct {
	Volumes                   []string
	Repository, Cluster, Pool string
	ReplaceLocal              bool
	// Call identifies the call. It may be empty.
	Call string
	// Unused returns an error if hosts are logged in to one of the LUNs ("IQN/LUN") of the named volumes.
	Unused func(ctx context.Context, volumes string, luns []string) error
}

// Create makes volumes follow the backups of another cluster. It creates those that do not exist, starts a failback for
// ordinary ones, and takes those of other standbys over.
func (m *Manager) Create(ctx context.Context, q *CreateRequest) (*metav1.Standby, error) {
	if out := m.createdBy(q.Call); out != nil {
		return out, nil
	}

	repository, err := m.o.Jobs.Repositories.Find(q.Repository)
	if err != nil {
		return nil, err
	}
	chosen, err := m.choose(ctx, repository.Name, q)
	if err != nil {
		return nil, err
	}
	local, err := m.checkFailback(ctx, repository, q, chosen)
	if err != nil {
		return nil, err
	}

	s := &standby{
		source: source{repository.Name, chosen[0].GetRef().GetCluster()}, Pool: q.Pool, Whole: len(chosen) == len(chosen[0].GetGroup()), Call: q.Call,
	}
	if err := m.w.Update(ctx, func(x *metastore.Tx) error { return m.add(x, s, chosen, local) }); err != nil {
		return nil, err
	}

	m.w.RLock()
	out := m.message(s, nil)
	m.w.RUnlock()
	out.Newest = chosen[0].GetRef().GetId()
	names := strings.Join(out.GetVolumes(), ",")
	m.event("standby-created", "volume "+names, "Standby %s follows the backups of cluster %s in repository %s.", names, s.Cluster, s.Repository)
	return out, nil
}

// createdBy returns the standby that an earlier attempt of a call has created, or nil.
func (m *Manager) createdBy(call string) *metav1.Standby {
	m.w.RLock()
	defer m.w.RUnlock()
	for _, s := range m.records.standbys {
		if call != "" && s.Call == call {
			return m.message(s, nil)
		}
	}
	return nil
}

// add adds a new standby to x. local has the members for the ordinary volumes that checkFailback has checked.
func (m *Manager) add(x *metastore.Tx, s *standby, chosen []*metav1.VolumeBackup, local map[string]member) error {
	if _, err := m.o.Jobs.Repositories.Find(s.Repository); err != nil {
		return err
	}
	if len(m.records.standbys) >= standbysMax {
		return apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d standbys: back up volumes in groups, or delete a standby", standbysMax)
	}

	// A volume with the identity of a backup is taken over, and the others are created.
	s.ID = m.o.Catalog.Snapshots.Number(x)
	var specs []catalog.InboundSpec
	losers := map[uint64]*standby{}
	for _, b := range chosen {
		spec, err := m.specOf(b, b.GetVolume(), s.Pool, true)
		if err != nil {
			return err
		}
		v := m.volumes.WithIdentity(spec.NAA)
		if v == nil || v.Trash != nil {
			specs = append(specs, spec)
		} else if err := m.takeOver(x, s, v, b, local, losers); err != nil {
			return err
		}
	}

	volumes, err := m.volumes.Plan(snapshots.InboundStandby, specs)
	if apierr.Is(err, apierr.Exists) {
		return m.nameTaken(specs, err)
	}
	if err != nil {
		return err
	}
	if err := m.addMembers(x, s, volumes); err != nil {
		return err
	}

	for _, old := range losers {
		m.o.Jobs.Cancel(x, old.Job)
		m.put(x, old)
	}
	m.put(x, s)
	if x.Len() > metastore.BatchMax-4 {
		return apierr.New(apierr.Exhausted, "the volumes belong to too many standbys to merge them at once: delete some of those standbys first")
	}

	x.Apply(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.mu.polled, s.source)
	})
	return nil
}

// nameTaken returns the error for a standby whose volumes cannot have their names. It returns other if they can.
func (m *Manager) nameTaken(specs []catalog.InboundSpec, other error) error {
	for _, q := range specs {
		if _, err := m.volumes.Named(q.Name); err == nil {
			return apierr.New(apierr.Exists, "volume %q already exists, and is not the volume in the backups: rename it first (ashlar volume rename %[1]s %[1]s-old)", q.Name)
		}
	}
	return other
}

// addMembers adds new volumes to x and to a standby.
func (m *Manager) addMembers(x *metastore.Tx, s *standby, volumes []*catalog.VolumeRecord) error {
	for _, v := range volumes {
		if err := m.volumes.Add(x, v, snapshots.Inbound{Kind: snapshots.InboundStandby, Owner: s.ID}); err != nil {
			return err
		}
		s.Members = append(s.Members, member{Volume: v.ID, Family: hex.EncodeToString(v.NAA[:]), Name: v.Name, CleanAt: v.Access})
	}
	return nil
}

// takeOver adds an existing volume to a new standby. losers collects the standbys that lose a member.
func (m *Manager) takeOver(x *metastore.Tx, s *standby, v *catalog.VolumeRecord, b *metav1.VolumeBackup, local map[string]member, losers map[uint64]*standby) error {
	if err := m.volumes.AdmitStandby(v); err != nil {
		return err
	}

	family := b.GetRef().GetFamily()
	next := *v
	next.Clone.Inbound.Owner = s.ID
	switch old := m.records.standbys[v.Clone.Inbound.Owner]; {
	case old != nil && old.Promoting != "":
		return apierr.New(apierr.Precondition, "volume %q is being promoted: try again in a moment", v.Name)
	case old != nil: // it moves from another standby, with its snapshots
		if losers[old.ID] == nil {
			losers[old.ID] = old.clone()
		}
		s.Members = append(s.Members, *old.member(family))
		losers[old.ID].Members = slices.DeleteFunc(losers[old.ID].Members, func(o member) bool { return o.Family == family })
		m.volumes.Put(x, &next)
	case v.Clone.Inbound.Kind != "": // it has no standby since a metadata restore, and its content is unknown
		s.Members = append(s.Members, member{Volume: v.ID, Family: family, Name: b.GetVolume()})
		m.volumes.Put(x, &next)
	case local[family].Volume != v.ID:
		return apierr.New(apierr.Precondition, "volume %q has changed in the meantime: try again", v.Name)
	default: // an ordinary volume, whose failback starts
		own := local[family]
		own.Adopting = m.o.Catalog.Snapshots.Number(x)
		s.Members = append(s.Members, own)
		next.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby, Owner: s.ID, FlagNumber: own.Adopting}
		next.Clone.Work.StartedUnixMs = time.Now().UnixMilli()
		next.Promotion = catalog.Promotion{}
		m.volumes.Fence(x, &next)
	}
	return nil
}

// choose returns the requested volumes of the newest complete backup that has all of them.
func (m *Manager) choose(ctx context.Context, repository string, q *CreateRequest) ([]*metav1.VolumeBackup, error) {
	if len(q.Volumes) > groupMax || len(slices.Compact(slices.Sorted(slices.Values(q.Volumes)))) < len(q.Volumes) {
		return nil, apierr.New(apierr.Invalid, "specify at most %d volumes, and each only once", groupMax)
	}

	r, err := m.scan(ctx, repository, &metav1.ScanWork{Newest: 1})
	if err != nil {
		return nil, err
	}
	heads, err := selectHeads(r.GetBackups(), m.o.Jobs.Cluster(), repository, q)
	if err != nil {
		return nil, err
	}

	var want query
	var groups []string
	for _, h := range heads {
		want.families, groups = append(want.families, h.GetRef().GetFamily()), append(groups, strings.Join(groupNames(h), ","))
	}
	var group []*metav1.VolumeBackup
	if len(heads) <= groupMax {
		group, _, err = m.search(ctx, source{repository, heads[0].GetRef().GetCluster()}, want, heads)
	}
	if err == nil && group == nil {
		err = apierr.New(apierr.NotFound, "no complete backup in repository %q has all of these volumes: create one standby for each group, with --volumes %s",
			repository, listed(groups, " or "))
	}
	return slices.DeleteFunc(group, func(b *metav1.VolumeBackup) bool { return !slices.Contains(want.families, b.GetRef().GetFamily()) }), err
}

// selectHeads returns the newest backup of each requested volume, in the cluster to follow. all has the newest backups of
// all clusters.
func selectHeads(all []*metav1.VolumeBackup, own, repository string, q *CreateRequest) ([]*metav1.VolumeBackup, error) {
	clusters := map[string]map[string]*metav1.VolumeBackup{}
	others := slices.DeleteFunc(slices.Clone(all), func(b *metav1.VolumeBackup) bool {
		return b.GetRef().GetCluster() == own || !strings.HasPrefix(b.GetRef().GetCluster(), q.Cluster)
	})
	var known []string
	for _, b := range others {
		id := b.GetRef().GetCluster()
		name := b.GetVolume()
		known = append(known, name)
		if len(q.Volumes) > 0 && !slices.Contains(q.Volumes, name) {
			continue
		}
		if clusters[id] == nil {
			clusters[id] = map[string]*metav1.VolumeBackup{}
		}
		if b.GetRef().GetId() > clusters[id][name].GetRef().GetId() { // an earlier volume may have had the name
			clusters[id][name] = b
		}
	}

	// Only a cluster that has all requested volumes can be followed.
	maps.DeleteFunc(clusters, func(_ string, heads map[string]*metav1.VolumeBackup) bool { return len(heads) < len(q.Volumes) })
	ids := slices.Sorted(maps.Keys(clusters))
	switch {
	case len(known) == 0 && q.Cluster != "":
		return nil, apierr.New(apierr.NotFound, "repository %q has no backups by another cluster with the id %s: see ashlar backup list --scan", repository, q.Cluster)
	case len(known) == 0:
		return nil, apierr.New(apierr.NotFound, "repository %q has no backups by another cluster: back the volumes up there first (ashlar backup create)", repository)
	case len(ids) == 0:
		return nil, apierr.New(apierr.NotFound, "no other cluster has backups of %s in repository %q. It has backups of: %s",
			strings.Join(q.Volumes, ","), repository, listed(known, ", "))
	}

	if err := checkOneSource(clusters, others, q); err != nil {
		return nil, err
	}
	return slices.SortedFunc(maps.Values(clusters[ids[0]]), func(a, b *metav1.VolumeBackup) int { return strings.Compare(a.GetVolume(), b.GetVolume()) }), nil
}

// checkOneSource returns an error unless a single cluster has the requested volumes, and no other one has backups of any of
// them, under any name. candidates has the heads of the clusters with all requested names, and others those of all clusters.
func checkOneSource(candidates map[string]map[string]*metav1.VolumeBackup, others []*metav1.VolumeBackup, q *CreateRequest) error {
	families := map[string]bool{}
	for _, heads := range candidates {
		for _, h := range heads {
			families[h.GetRef().GetFamily()] = true
		}
	}
	same := slices.DeleteFunc(slices.Clone(others), func(b *metav1.VolumeBackup) bool { return !families[b.GetRef().GetFamily()] })
	return backups.CheckOneCluster(same, cmp.Or(strings.Join(q.Volumes, ","), "these volumes"), "")
}

// listed joins the first few of some items, sorted and without duplicates.
func listed(items []string, separator string) string {
	items = slices.Compact(slices.Sorted(slices.Values(items)))
	if len(items) > listedMax {
		items = append(items[:listedMax], "others")
	}
	return strings.Join(items, separator)
}
