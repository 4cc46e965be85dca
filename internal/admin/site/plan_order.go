package site

import (
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// exceptionsFirst orders changes so that a default schedule does not pass over existing volumes that the file takes out of its
// reach. It would back them up, or be refused because of their snapshots. Default schedules keep their order among equals, which is
// their precedence.
func exceptionsFirst(changes []*Change) []*Change {
	at := slices.IndexFunc(changes, func(c *Change) bool { return c.call.kind == defaultSchedules })
	if at < 0 {
		return changes
	}
	var exceptions, defaults, others []*Change
	for _, c := range changes[at:] {
		switch {
		case c.call.isException():
			exceptions = append(exceptions, c)
		case c.call.kind == defaultSchedules:
			defaults = append(defaults, c)
		default:
			others = append(others, c)
		}
	}
	slices.SortStableFunc(defaults, func(a, b *Change) int { return b.call.conditions() - a.call.conditions() })
	return slices.Concat(changes[:at], exceptions, defaults, others)
}

// isException reports whether a call exempts an existing volume, or gives existing volumes a schedule that inherits nothing from a
// default schedule.
func (c *call) isException() bool {
	switch c.kind {
	case volumes:
		return c.have != nil && c.values.labels()[labels.DefaultSchedule] == labels.Off
	case schedules:
		isNew := func(name string) bool { return c.state.sections[volumes.section].find(name) == nil }
		complete := c.values.has("backup") && (c.values["backup"] == "" || c.values.has("keep-backups"))
		return complete && !slices.ContainsFunc(strings.Split(c.name, ","), isNew)
	}
	return false
}

// conditions counts what a volume must meet for a default schedule.
func (o *object) conditions() int {
	s := o.selector()
	terms, _ := labels.ParseSelector(s.GetLabels()) // the form has checked it
	return terms.Len() + min(len(s.GetPool()), 1)
}
