package catalog

import (
	"strings"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// Rests reports whether schedules and retention leave a volume alone because it is deleted: it is in the trash, or its platform keeps
// it only for its snapshots. A volume that a host can write to never rests, whatever its name. The caller holds the turn or the lock.
func (cat *Catalog) Rests(v *VolumeRecord) bool {
	hidden := len(v.Name) > 2*len(v.NAA) && strings.HasSuffix(v.Name, apistate.DeletedSuffix(v.NAA[:])) // most names are too short for the suffix
	return v.Trash != nil || hidden && len(cat.Targets.mapping(v.ID)) == 0
}
