package notify

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// adoptAlarms makes an episode of each alarm that release 0.3.0 has announced, so that it is not announced again.
func (c comparison) adoptAlarms() {
	for _, key := range slices.Sorted(maps.Keys(c.Told)) {
		n := c.Told[key]
		if n.Episode != "" {
			continue
		}
		e := &episode{ID: n.Incident, Since: n.Since, Cause: n.ID, Title: n.titleWithSubject(), Severity: n.Severity, Causes: []string{key}}
		if n.Severity == events.Critical {
			e.Critical = []string{key}
		}
		c.Episodes = append(c.Episodes, e)
		n.Episode = e.ID
		c.Told[key] = n
	}
}
