package site

import (
	"slices"
	"sync"
)

// concurrentMax is the number of changes that are in flight at a time.
const concurrentMax = 64

// Run passes the changes of a plan to do, and then to made if they have succeeded. It stops at the first that fails.
//
// The new LUNs of a group are mapped concurrently, because each waits until the gateways have it, and they learn of many at
// once. So other LUNs of that group may still be mapped if one fails. made is called in the plan's order, and never concurrently.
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

// nextBatch returns the first change, or the first new LUNs of one group.
func nextBatch(changes []*Change) []*Change {
	changes = changes[:min(len(changes), concurrentMax)]
	end := slices.IndexFunc(changes, func(c *Change) bool {
		return c.Action != Create || c.call.kind != luns || c.Group != changes[0].Group
	})
	if end < 0 {
		return changes
	}
	return changes[:max(end, 1)]
}
