package gateway

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	sets "github.com/ashlar-storage/ashlar/storage/exports"
)

// exportIndex finds the part of new exports that has to be applied, so that a change costs no more in a large cluster
// than in a small one.
//
// Invariant: a part has every target and volume that has changed since the last call of applied. With a target it has
// all its volumes, and with a volume all its targets, so it can be converted like complete exports.
type exportIndex struct {
	last         *metav1.Exports
	targets      map[string]*metav1.Target
	volumes      map[uint64]*metav1.Volume
	reservations map[uint64]*metav1.VolumeReservations
	// targetsOf has the names of the targets that map each volume.
	targetsOf map[uint64][]string
	// changedTargets and changedVolumes have not been applied yet. They may no longer exist.
	changedTargets []string
	changedVolumes []uint64
}

func newExportIndex() *exportIndex {
	return &exportIndex{
		targets: map[string]*metav1.Target{}, volumes: map[uint64]*metav1.Volume{},
		reservations: map[uint64]*metav1.VolumeReservations{}, targetsOf: map[uint64][]string{},
	}
}

// keepCopies returns m, except that no volume returns to an earlier copy, as it does in restored metadata. Its handles stay
// with the later copy, and a successor restores them with the placement in the exports.
func (x *exportIndex) keepCopies(m *metav1.Exports) *metav1.Exports {
	earlier := func(v *metav1.Volume) bool { return v.GetCopyId() < x.volumes[v.GetId()].GetCopyId() }
	if !slices.ContainsFunc(m.GetVolumes(), earlier) {
		return m
	}
	m = proto.CloneOf(m)
	for _, v := range m.GetVolumes() {
		if earlier(v) {
			later := x.volumes[v.GetId()]
			v.CopyId = later.GetCopyId()
			v.Ranges = later.GetRanges()
			v.Size = later.GetSize()
		}
	}
	return m
}

// next records new exports, and returns the part that has to be applied. It replaces the targets and volumes in scope.
// The other lists of the part are complete.
func (x *exportIndex) next(m *metav1.Exports) (part *metav1.Exports, scope target.Scope) {
	x.record(sets.Changes(x.last, m))
	x.last = m
	scope = x.connected()
	x.changedTargets = slices.Clone(scope.Targets)
	x.changedVolumes = slices.Clone(scope.Volumes)
	return &metav1.Exports{
		Revision: m.GetRevision(), ClusterId: m.GetClusterId(), Copysets: m.GetCopysets(), Chunkservers: m.GetChunkservers(),
		LostChunkservers: m.GetLostChunkservers(), Gateways: m.GetGateways(), HostPaths: m.GetHostPaths(),
		Targets: pick(x.targets, scope.Targets), Volumes: pick(x.volumes, scope.Volumes), Reservations: pick(x.reservations, scope.Volumes),
	}, scope
}

// applied records that the last part is in use. Otherwise the next part includes it.
func (x *exportIndex) applied() {
	x.changedTargets = nil
	x.changedVolumes = nil
}

// record updates the index with a difference.
func (x *exportIndex) record(changes *metav1.Exports) {
	gone := changes.GetGone()
	for _, name := range gone.GetTargets() {
		x.setTarget(name, nil)
	}
	for _, t := range changes.GetTargets() {
		x.setTarget(t.GetIqn(), t)
	}
	x.changedVolumes = slices.Concat(x.changedVolumes,
		update(x.volumes, changes.GetVolumes(), gone.GetVolumes(), (*metav1.Volume).GetId),
		update(x.reservations, changes.GetReservations(), gone.GetReservations(), (*metav1.VolumeReservations).GetVolume))
	for _, h := range changes.GetHostPaths() {
		x.changedTargets = append(x.changedTargets, h.GetTarget())
	}
	for _, key := range gone.GetHostPaths() {
		name, _, _ := strings.Cut(key, " ")
		x.changedTargets = append(x.changedTargets, name)
	}
	if len(changes.GetGateways())+len(gone.GetGateways()) > 0 { // paths, redirects and the shares of limits depend on them
		x.changedTargets = slices.AppendSeq(x.changedTargets, maps.Keys(x.targets))
		x.changedVolumes = slices.AppendSeq(x.changedVolumes, maps.Keys(x.volumes))
	}
}

// setTarget replaces a target, or removes it if t is nil.
func (x *exportIndex) setTarget(name string, t *metav1.Target) {
	x.changedTargets = append(x.changedTargets, name)
	for _, l := range x.targets[name].GetLuns() {
		id := l.GetVolumeId()
		x.changedVolumes = append(x.changedVolumes, id)
		x.targetsOf[id] = slices.DeleteFunc(x.targetsOf[id], func(other string) bool { return other == name })
		if len(x.targetsOf[id]) == 0 {
			delete(x.targetsOf, id)
		}
	}
	if t == nil {
		delete(x.targets, name)
		return
	}
	x.targets[name] = t
	for _, l := range t.GetLuns() {
		x.targetsOf[l.GetVolumeId()] = append(x.targetsOf[l.GetVolumeId()], name)
	}
}

// connected returns the changed targets and volumes, and those that LUNs connect to them.
func (x *exportIndex) connected() target.Scope {
	targets := map[string]bool{}
	volumes := map[uint64]bool{}
	var addVolume func(uint64)
	addTarget := func(name string) {
		if !targets[name] {
			targets[name] = true
			for _, l := range x.targets[name].GetLuns() {
				addVolume(l.GetVolumeId())
			}
		}
	}
	addVolume = func(id uint64) {
		if !volumes[id] {
			volumes[id] = true
			for _, name := range x.targetsOf[id] {
				addTarget(name)
			}
		}
	}
	for _, name := range x.changedTargets {
		addTarget(name)
	}
	for _, id := range x.changedVolumes {
		addVolume(id)
	}
	return target.Scope{Targets: slices.Sorted(maps.Keys(targets)), Volumes: slices.Sorted(maps.Keys(volumes))}
}

// update stores and removes elements, and returns their ids.
func update[T any](all map[uint64]T, changed []T, gone []uint64, id func(T) uint64) []uint64 {
	ids := slices.Clone(gone)
	for _, k := range gone {
		delete(all, k)
	}
	for _, e := range changed {
		all[id(e)] = e
		ids = append(ids, id(e))
	}
	return ids
}

// pick returns the elements that exist for some keys.
func pick[K comparable, T any](all map[K]T, keys []K) (out []T) {
	for _, k := range keys {
		if e, ok := all[k]; ok {
			out = append(out, e)
		}
	}
	return out
}
