package scsi

import (
	"fmt"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
)

// Mapping maps a logical unit to a LUN.
type Mapping struct {
	LUN      uint16          // 0..LUNMax
	Unit     *lu.Unit        // shared by all mappings of the volume
	Backend  backend.Backend // this initiator's access to the volume; a comparable value, e.g. a pointer
	ReadOnly bool            // writes fail with 07/27/00
	// Groups are the target port groups of the logical unit, including those of other gateways, sorted by tag. If there
	// are none, the nexus' own group is active/optimized. The slice must not be modified.
	Groups []PortGroup
}

// LUNMap holds the logical units of one target as one initiator sees them. All nexuses between the two share it.
type LUNMap struct {
	mu struct {
		sync.Mutex
		mappings []Mapping // by LUN
		nexuses  map[*Nexus]struct{}
	}
}

// NewLUNMap returns a map with the given mappings, which may be none.
func NewLUNMap(mappings ...Mapping) (*LUNMap, error) {
	sorted, err := sortMappings(mappings)
	if err != nil {
		return nil, err
	}
	m := &LUNMap{}
	m.mu.mappings = sorted
	m.mu.nexuses = make(map[*Nexus]struct{})
	return m, nil
}

// Update replaces all mappings. Running commands continue, unless the Backend rejects them and they are checked again.
// The caller aborts the commands of removed LUNs. A LUN is absent for a nexus that has had another disk there; see Disks.
// Every nexus gets unit attentions on the logical units that it keeps:
//
//   - REPORTED LUNS DATA HAS CHANGED (3F/0E), if the set of LUNs or the logical unit at a LUN changed;
//   - MODE PARAMETERS CHANGED (2A/01), if the LUN became read-only or writable;
//   - ASYMMETRIC ACCESS STATE CHANGED (2A/06), if a target port group was added, removed or changed its state;
//   - INQUIRY DATA HAS CHANGED (3F/03), if MULTIP changed with the groups.
func (m *LUNMap) Update(mappings ...Mapping) error {
	sorted, err := sortMappings(mappings)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.mappings = sorted
	for n := range m.mu.nexuses {
		n.remap(sorted)
	}
	return nil
}

// Mappings returns a copy of the mappings, by LUN.
func (m *LUNMap) Mappings() []Mapping {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.mu.mappings)
}

func sortMappings(mappings []Mapping) ([]Mapping, error) {
	sorted := slices.Clone(mappings)
	slices.SortFunc(sorted, func(a, b Mapping) int { return int(a.LUN) - int(b.LUN) })
	for i, m := range sorted {
		switch {
		case m.LUN > sam.LUNMax:
			return nil, fmt.Errorf("scsi: LUN %d exceeds %d", m.LUN, sam.LUNMax)
		case m.Unit == nil || m.Backend == nil:
			return nil, fmt.Errorf("scsi: LUN %d has no logical unit or no backend", m.LUN)
		case i > 0 && sorted[i-1].LUN == m.LUN:
			return nil, fmt.Errorf("scsi: LUN %d is mapped twice", m.LUN)
		}
	}
	return sorted, nil
}
