package metarpc

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// conflictsMax bounds the name conflicts that are kept from one heartbeat.
const conflictsMax = 16

// nameConflicts returns the addresses of the hosts in a heartbeat's name conflicts, by initiator name.
func nameConflicts(list []*metav1.NameConflict) map[string][]string {
	out := map[string][]string{}
	for _, c := range list[:min(len(list), conflictsMax)] {
		out[c.GetInitiator()] = c.GetAddresses()
	}
	return out
}
