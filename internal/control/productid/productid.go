// Package productid determines the product identification that a volume reports in its INQUIRY data.
//
// Windows' MPIO claims disks by their vendor and product, so all new volumes share one. The product is part of the name
// under which a host knows a disk, and all paths have to report the same. A volume therefore keeps the one with which it
// was created.
package productid

import (
	"cmp"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Shared is the product of new volumes. The multipath settings that hosts have stored match "VOL".
const Shared = "VOLUME"

// Individual returns the product of a volume whose record has none.
func Individual(volume uint64) string { return fmt.Sprintf("%08X VOL", uint32(volume)) }

// Of returns the product of a volume.
func Of(v *metav1.Volume) string { return cmp.Or(v.GetProductId(), Individual(v.GetId())) }
