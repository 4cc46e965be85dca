package site

import (
	"slices"
	"strings"
	"sync"
)

// concurrentMax is the number of changes that are in flight at a time.
const concurrentMax = 64

// Run passes the changes of a plan to do, and then to made if they have succeeded. It stops at the first that fails.
//
// A change of a LUN or a limit waits for the gateways, and a reservation for the next heartbeats of the disks. Both learn of many
// at once, so such changes are made concurrently, and others of their batch may still succeed if one fails. made is called in the
// plan's order, and never concurrently.
func Run(changes []*Change, do func(*Change) error, made func(*Change)) (failed *Change, err error) {
	for len(changes) > 0 && failed == nil {
		batch := nextBatch(changes)
		changes = changes[len(batch):]
		errs := make([]error, len(batch))
		var calls sync.WaitGroup
		for i, c := range batch {
			calls.Go(func() { errs[i] = do(c) })
		}
		calls.Wait()
		for i, c := range batch {
			if errs[i] == nil {
				made(c)
			} else if failed == nil {
				failed, err = c, errs[i]
			}
		}
	}
	return failed, err
}

// nextBatch returns the first change, with those after it that are of its kind and group if all are independent.
func nextBatch(changes []*Change) []*Change {
	changes = changes[:min(len(changes), concurrentMax)]
	end := slices.IndexFunc(changes, func(c *Change) bool {
		return !c.independent() || c.call.kind != changes[0].call.kind || c.Group != changes[0].Group
	})
	if end < 0 {
		return changes
	}
	return changes[:max(end, 1)]
}

// independent reports whether a change can be made beside others of its kind. A resize may ask a question, and labels may print a note.
// A disk may confirm no reservation until it has counted the snapshots of all, which can exceed the time limit of one change.
func (c *Change) independent() bool {
	if c.Action == Create {
		return c.call.kind == luns || c.call.kind == volumes
	}
	if c.call.kind != volumes {
		return false
	}
	if c.call.changed["reserve"] && c.call.values.isTrue("reserve") && c.call.have.hasSnapshots {
		return false
	}
	for key := range c.call.changed {
		if key == "size" || strings.HasPrefix(key, labelPrefix) {
			return false
		}
	}
	return true
}
