package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// buildDaemonsMax limits the daemons that mixedBuilds names for each version.
const buildDaemonsMax = 3

// mixedBuilds describes which daemons run which build, the rarest first, and what to do. It returns "" if all running
// daemons have the same version.
func mixedBuilds(daemons []*metav1.UpgradeDaemon) string {
	names := map[string][]string{}
	for _, d := range daemons {
		if d.GetUp() && d.GetVersion() != "" {
			names[d.GetVersion()] = append(names[d.GetVersion()], d.GetKind()+" "+d.GetName())
		}
	}
	if len(names) < 2 {
		return ""
	}
	var builds []string
	for _, version := range slices.SortedFunc(maps.Keys(names), func(a, b string) int {
		return cmp.Or(len(names[a])-len(names[b]), strings.Compare(a, b))
	}) {
		builds = append(builds, fmt.Sprintf("%s (%s)", version, format.Few(names[version], buildDaemonsMax)))
	}
	return "The daemons run different builds: " + strings.Join(builds, "; ") +
		". Install the same build on all machines, and restart the daemons that run another one, one machine at a time."
}
