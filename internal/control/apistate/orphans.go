package apistate

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// orphanNamesMax limits the names in OrphansText.
const orphanNamesMax = 8

// OrphansText counts and names the volumes of orphaned backups, with the size of these, as in "2 deleted volumes (db, web; 3GiB)".
func OrphansText(all []*metav1.OrphanedBackups) string {
	var names []string
	families := map[string]bool{}
	bytes := uint64(0)
	for _, m := range all {
		names = append(names, m.GetVolume())
		families[m.GetFamily()] = true
		bytes += m.GetStoredBytes()
	}
	slices.Sort(names)
	return fmt.Sprintf("%s (%s; %s)", format.Counted(len(families), "deleted volume"), format.Few(slices.Compact(names), orphanNamesMax), format.SizeWithUnit(bytes))
}
