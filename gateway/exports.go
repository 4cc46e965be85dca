package gateway

import (
	"cmp"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
	"github.com/ashlar-storage/ashlar/gateway/internal/volumes"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/naa"
	"github.com/ashlar-storage/ashlar/internal/control/productid"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// exports are the volumes and targets that a gateway serves, converted to the types of its components.
type exports struct {
	revision  int64
	directory chunkclient.Directory
	volumes   map[layout.VolumeID]volumes.State
	targets   target.Config
	// limits has an entry for each volume, nil if it has no limit or weight. gatewaysUp counts the gateways that may
	// serve them.
	limits     map[layout.VolumeID]*metav1.VolumeLimit
	gatewaysUp int
	accessLists
}

// accessLists holds the initiators that may use each volume, as backend.BoundName. target.AnyInitiator matches all.
type accessLists struct {
	allowed map[layout.VolumeID]map[string]bool
}

// allows reports whether the initiator with a backend.BoundName may use a volume through any target.
func (a accessLists) allows(id layout.VolumeID, name string) bool {
	_, binding := backend.SplitBoundName(name)
	return a.allowed[id][name] || a.allowed[id][backend.BoundName(target.AnyInitiator, binding)]
}

// newExports validates and converts the exports for the gateway with the id self.
func newExports(m *metav1.Exports, self uint64) (*exports, error) {
	return newExportsWith(m, self, m.GetGateways())
}

// newExportsWith is newExports for a gateway that reports the given gateways to hosts as their paths.
func newExportsWith(m *metav1.Exports, self uint64, paths []*metav1.Gateway) (*exports, error) {
	e := &exports{
		revision: m.GetRevision(),
		volumes:  map[layout.VolumeID]volumes.State{}, accessLists: accessLists{map[layout.VolumeID]map[string]bool{}},
		limits: map[layout.VolumeID]*metav1.VolumeLimit{}, gatewaysUp: countUp(m.GetGateways(), self),
		directory: volumes.DirectoryOf(m),
	}
	e.targets.Volumes = map[uint64]lu.Config{}
	e.targets.Reservations = map[uint64]*backend.Reservations{}
	reservations := map[uint64]*metav1.VolumeReservations{}
	for _, r := range m.GetReservations() {
		reservations[r.GetVolume()] = r
	}
	for _, v := range m.GetVolumes() {
		if s := v.GetState(); s != metav1.VolumeState_VOLUME_STATE_ACTIVE && s != metav1.VolumeState_VOLUME_STATE_ROLLING_BACK {
			continue
		}
		placement := volumes.MapOf(v)
		if err := placement.Validate(); err != nil {
			return nil, fmt.Errorf("volume %s: %w", v.GetName(), err)
		}
		now, err := volumes.ReservationsOf(v, reservations[v.GetId()])
		if err != nil {
			return nil, err
		}
		e.targets.Reservations[v.GetId()] = now
		e.volumes[placement.Volume] = volumes.State{Placement: placement, Reservations: now, Fill: v.GetFill()}
		e.targets.Volumes[v.GetId()] = newUnit(v)
		e.limits[placement.Volume] = v.GetLimit()
	}
	var here *metav1.Gateway
	var down []target.Portal // listed last, because hosts try the portals in order
	running := 0
	for _, g := range paths {
		if g.GetId() == self {
			here = g
		}
		if g.GetUp() {
			running++
		}
		list := &e.targets.Portals
		if !g.GetUp() && g != here {
			list = &down
		}
		for _, p := range g.GetPortals() {
			*list = append(*list, target.Portal{Address: p, Group: uint16(g.GetTpgt())})
		}
		e.targets.Gateways = append(e.targets.Gateways, target.Gateway{
			ID: g.GetId(), Port: target.Port{Group: uint16(g.GetTpgt()), RelativeID: uint16(g.GetRelativePort())},
			Up: g.GetUp() || g.GetId() == self && !g.GetCutOff(), // an initiator that receives this list has reached this gateway
		})
	}
	e.targets.Portals = append(e.targets.Portals, down...)
	e.targets.HostPaths = make(map[target.Login][]uint64, len(m.GetHostPaths()))
	e.targets.Used = map[target.Login][]uint64{}
	e.targets.Self = self
	for _, h := range m.GetHostPaths() {
		l := target.Login{Target: h.GetTarget(), Initiator: h.GetInitiator()}
		e.targets.HostPaths[l] = h.GetGateways()
		// A metaserver that considers this gateway down may be cut off itself, and must not draw the hosts to its machine.
		if !here.GetUp() && len(h.GetGateways()) == running {
			e.targets.HostPaths[l] = append(slices.Clone(h.GetGateways()), self)
		}
		if used := h.GetUsed(); len(used) > 0 {
			e.targets.Used[l] = used
		}
	}
	slices.SortFunc(e.targets.Gateways, func(a, b target.Gateway) int { return cmp.Compare(a.Port.Group, b.Port.Group) })
	for _, t := range m.GetTargets() {
		out := e.newTarget(t)
		out.Redirect = newRedirect(t.GetRedirects(), here)
		for _, g := range paths {
			if g.GetAvoided() || newRedirect(t.GetRedirects(), g) != nil {
				out.Elsewhere = append(out.Elsewhere, g.GetId())
			}
		}
		e.targets.Targets = append(e.targets.Targets, out)
	}
	return e, nil
}

// countUp returns the number of gateways that are up, including self.
func countUp(gateways []*metav1.Gateway, self uint64) int {
	n := 1
	for _, g := range gateways {
		if g.GetUp() && g.GetId() != self {
			n++
		}
	}
	return n
}

// productRevision is the product revision level that hosts see. It versions the SCSI behaviour, not the release.
const productRevision = "0001"

// atomicBlocks is the maximum length of a WRITE ATOMIC in logical blocks, unless the stripe unit is shorter.
const atomicBlocks = 256

// keptSerialMax limits the serial number of a LUN of another SAN, in bytes.
const keptSerialMax = 4096

func newUnit(v *metav1.Volume) lu.Config {
	serial := v.GetIdentity().GetSerial()
	u := lu.Config{
		Identity: vpd.Identity{
			Serial: v.GetSerial(), Vendor: vpd.DefaultVendor, Product: productid.Of(v), Revision: productRevision,
			KeptSerial: string(serial[:min(len(serial), keptSerialMax)]), KeptDesignators: string(slices.Concat(diskid.Kept(v)...)),
		},
		Capacity: int64(v.GetSize()), BlockLength: int(v.GetLogicalBlock()), Limits: lu.DefaultLimits(),
		Content: lu.Content{Rollbacks: v.GetRollbacks(), Changing: v.GetState() == metav1.VolumeState_VOLUME_STATE_ROLLING_BACK},
	}
	copy(u.Identity.NAA[:], v.GetNaa())
	if naa.HasLargeUnmap(u.Identity.NAA) {
		u.Limits = lu.LargeUnmapLimits()
	}
	// An atomic write stays within one stripe unit, and so within one chunk.
	unit := int64(v.GetStripeUnit())
	u.Limits.MaxAtomic = min(atomicBlocks*int64(v.GetLogicalBlock()), unit&-unit)
	return u
}

func (e *exports) newTarget(t *metav1.Target) target.Target {
	out := target.Target{Name: t.GetIqn()}
	for _, l := range t.GetLuns() {
		if _, ok := e.targets.Volumes[l.GetVolumeId()]; !ok {
			continue
		}
		out.LUNs = append(out.LUNs, target.LUN{Number: uint16(l.GetLun()), Volume: l.GetVolumeId(), ReadOnly: l.GetReadOnly()})
		id := layout.VolumeID(l.GetVolumeId())
		if e.allowed[id] == nil {
			e.allowed[id] = map[string]bool{}
		}
		for _, i := range t.GetInitiators() {
			e.allowed[id][backend.BoundName(i.GetName(), i.GetBinding())] = true
		}
	}
	for _, i := range t.GetInitiators() {
		out.Access = append(out.Access, target.Access{Initiator: i.GetName(), Auth: newAuth(i), Binding: i.GetBinding()})
	}
	return out
}

// newAuth returns the credentials that an initiator must present. An entry with only a user or only a secret admits
// nobody; the metaserver never sends one.
func newAuth(i *metav1.Initiator) login.Auth {
	var a login.Auth
	if i.GetChapUser() != "" || i.GetChapSecret() != "" {
		a.Initiator = &login.Credentials{User: i.GetChapUser()}
		for _, s := range []string{i.GetChapSecret(), i.GetChapOldSecret()} {
			if s != "" {
				a.Initiator.Secrets = append(a.Initiator.Secrets, login.Secret(s))
			}
		}
	}
	if i.GetMutualUser() != "" && i.GetMutualSecret() != "" {
		a.Mutual = &login.MutualCredentials{User: i.GetMutualUser(), Secret: login.Secret(i.GetMutualSecret())}
	}
	return a
}
