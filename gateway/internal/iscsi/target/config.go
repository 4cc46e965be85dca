package target

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// AnyInitiator is the Initiator of an Access for all initiators without an entry of their own, except for the names that
// belong to a volume.
const AnyInitiator = "*"

// Config is the complete export configuration of a gateway. It must not be modified after it has been passed to Apply.
type Config struct {
	// Portals are the portals of all gateways, for SendTargets.
	Portals []Portal
	// Gateways are all gateways, sorted by target portal group tag. They are reported to initiators as paths. If there
	// are none, an initiator only learns of the port that it used.
	Gateways []Gateway
	// HostPaths has the IDs of the gateways at which a host is known to be logged in.
	HostPaths map[Login][]uint64
	// Used has the IDs of all gateways at which a host has a path, working or lost. Only a cluster with more than
	// portgroups.Fixed gateways needs it.
	Used map[Login][]uint64
	// Self is the ID of this gateway.
	Self uint64
	// Volumes are the logical units by volume ID.
	Volumes map[uint64]lu.Config
	// Reservations are the reservations by volume ID. A volume need not have an entry.
	Reservations map[uint64]*backend.Reservations
	Targets      []Target
}

// Scope has the names of the targets and the ids of the volumes that Registry.Update replaces.
type Scope struct {
	Targets []string
	Volumes []uint64
}

// Portal is one address that initiators can connect to.
type Portal struct {
	Address string // "host:port", IPv6 in brackets, as the initiator reaches it
	Group   uint16 // target portal group tag
}

// Target is one iSCSI target.
type Target struct {
	Name  string // iSCSI name
	Alias string // up to 255 bytes, empty for none
	LUNs  []LUN
	// Access lists the initiators that may log in. An entry with the initiator's own name takes precedence over
	// AnyInitiator.
	Access []Access
	// Redirect is where logins are redirected. If nil, this gateway serves the target.
	Redirect *login.Redirect
	// Elsewhere are the IDs of the gateways that redirect initiators to another portal.
	Elsewhere []uint64
}

// LUN maps a volume to a logical unit number.
type LUN struct {
	Number   uint16 // 0..sam.LUNMax
	Volume   uint64 // a key of Config.Volumes
	ReadOnly bool
}

// Access is an access list entry: it permits one initiator, or any, to use a target.
type Access struct {
	Initiator string // iSCSI name, or AnyInitiator
	// Auth is the required authentication of initiator and target. Its zero value requires none.
	Auth login.Auth
	// Binding is the number of the entry's binding, or 0. A session ends when its entry has another one than at its login.
	Binding uint64
}

// target is a Target prepared for lookups.
type target struct {
	name   string
	alias  string
	luns   []LUN
	access map[string]Access
	moved  *login.Redirect
	// elsewhere are the IDs of the gateways that redirect initiators to another portal.
	elsewhere []uint64
	// volumes has at least those of luns.
	volumes map[uint64]lu.Config
}

// find returns the entry for an initiator.
func (t *target) find(initiator string) (Access, bool) {
	if a, ok := t.access[initiator]; ok {
		return a, true
	}
	if strings.HasPrefix(initiator, iscsiname.VolumePrefix) {
		return Access{}, false
	}
	a, ok := t.access[AnyInitiator]
	return a, ok
}

// view is an immutable Config prepared for lookups.
type view struct {
	portals []Portal
	pathSet
	// remembered are the last paths in which this gateway was neither isolated nor the only one left.
	remembered pathSet
	targets    map[string]*target
	// isolated is the target port group of this gateway while it is isolated, or 0.
	isolated uint16
	// byName is filled by the first call of sorted.
	byName   []*target
	sortOnce sync.Once
}

// binding returns the binding number of the entry for an initiator of a target, or 0 if there is no entry.
func (v *view) binding(target, initiator string) uint64 {
	if t := v.targets[target]; t != nil {
		a, _ := t.find(initiator)
		return a.Binding
	}
	return 0
}

// newView validates and indexes c.
func newView(c Config) (*view, error) {
	s := &view{
		portals: append([]Portal(nil), c.Portals...),
		pathSet: pathSet{slices.Clone(c.Gateways), c.HostPaths, c.Used, c.Self},
		targets: make(map[string]*target, len(c.Targets)),
	}
	volumes := maps.Clone(c.Volumes)
	for id, v := range c.Volumes {
		if err := v.Validate(); err != nil {
			return nil, fmt.Errorf("target: volume %d: %w", id, err)
		}
	}
	for i := range c.Targets {
		t, err := newTarget(&c.Targets[i], volumes)
		if err != nil {
			return nil, err
		}
		if s.targets[t.name] != nil {
			return nil, fmt.Errorf("target: %s is listed twice", t.name)
		}
		s.targets[t.name] = t
	}
	return s, nil
}

func newTarget(c *Target, volumes map[uint64]lu.Config) (*target, error) {
	name, ok := iscsiname.Fold(c.Name)
	if !ok {
		return nil, fmt.Errorf("target: %q is not an iSCSI name", c.Name)
	}
	if len(c.Alias) > login.MaxValueLen {
		return nil, fmt.Errorf("target: the alias of %s has %d bytes, more than %d", name, len(c.Alias), login.MaxValueLen)
	}
	t := &target{
		name: name, alias: c.Alias, moved: c.Redirect, elsewhere: c.Elsewhere, access: make(map[string]Access, len(c.Access)),
		volumes: volumes,
	}
	seen := map[uint16]bool{}
	for _, l := range c.LUNs {
		if _, ok := t.volumes[l.Volume]; !ok {
			return nil, fmt.Errorf("target: LUN %d of %s maps volume %d, which is not exported", l.Number, name, l.Volume)
		}
		if l.Number > sam.LUNMax || seen[l.Number] {
			return nil, fmt.Errorf("target: LUN %d of %s is mapped twice or exceeds %d", l.Number, name, sam.LUNMax)
		}
		seen[l.Number] = true
		t.luns = append(t.luns, l)
	}
	for _, a := range c.Access {
		initiator := a.Initiator
		if initiator != AnyInitiator {
			if initiator, ok = iscsiname.Fold(initiator); !ok {
				return nil, fmt.Errorf("target: initiator %q of %s is not an iSCSI name", a.Initiator, name)
			}
		}
		if _, dup := t.access[initiator]; dup {
			return nil, fmt.Errorf("target: initiator %s is listed twice for %s", initiator, name)
		}
		t.access[initiator] = a
	}
	return t, nil
}
