package harness

import (
	"fmt"
	"strings"
)

// The size of a host group in SiteFile.
const (
	VolumesPerGroup = 50
	hostsPerGroup   = 4
)

// VolumeName returns the name of volume n, from 0.
func VolumeName(n int) string { return fmt.Sprintf("scale-%06d", n) }

// SiteFile returns a site file with n volumes, each a LUN of a host group. These are called group-0 and so on, and the
// hosts of the first one host-0-0 and so on.
func SiteFile(n int) string {
	var volumes, groups strings.Builder
	for i := range n {
		fmt.Fprintf(&volumes, "  %s: {size: 1GiB, labels: {team: t%d}}\n", VolumeName(i), i%7)
		if group := i / VolumesPerGroup; i%VolumesPerGroup == 0 {
			fmt.Fprintf(&groups, "  group-%d:\n    hosts:\n", group)
			for host := range hostsPerGroup {
				fmt.Fprintf(&groups, "      iqn.2026-12.com.example:host-%d-%d: host-%[1]d-%[2]d\n", group, host)
			}
			groups.WriteString("    luns:\n")
		}
		fmt.Fprintf(&groups, "      %d: %s\n", i%VolumesPerGroup, VolumeName(i))
	}
	return "volumes:\n" + volumes.String() + "host-groups:\n" + groups.String()
}
