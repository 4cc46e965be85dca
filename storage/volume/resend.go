package volume

import (
	"context"
	"sync"
)

// An operation sends its pieces and waits for their responses on one goroutine. But a piece may need further steps: the
// confirmation of an epoch, a liveness check, or a retry. Then each later piece gets a goroutine, a helper.
//
// Invariant: the further steps of the pieces do not add up. On slow disks they would exceed the host's timeout. The host
// would then change its path, which needs a new epoch in each copyset, and the operation would never complete.

// finishAll finishes pieces that have begun, and sets their results and errors.
func (o *operation) finishAll(ctx context.Context, pieces []piece) {
	o.later = pieces
	for len(o.later) > 0 {
		p := &o.later[0]
		o.later = o.later[1:]
		p.result, p.err = o.finish(ctx, p)
	}
	if o.helpers == nil {
		return
	}
	o.handle.client.free(o) // the helpers may be waiting for it
	o.helpers.done.Wait()
	for _, helper := range o.helpers.all {
		o.tenancy = max(o.tenancy, helper.tenancy)
	}
	o.helpers = nil
}

// helpers are operations that each finish one piece of another operation.
type helpers struct {
	all  []*operation
	done sync.WaitGroup
}

// delegate hands the later pieces to helpers. It is called before the current piece takes a further step.
func (o *operation) delegate(ctx context.Context) {
	if len(o.later) == 0 {
		return
	}
	o.helpers = &helpers{}
	for i := range o.later {
		p := &o.later[i]
		helper := &operation{
			handle: o.handle, tenancy: o.tenancy, wanted: o.wanted, volume: o.volume, waited: o.waited,
			bytes: min(o.bytes, int64(p.request.Length)), parent: o,
		}
		o.helpers.all = append(o.helpers.all, helper)
		o.helpers.done.Go(func() {
			defer helper.handle.client.free(helper)
			p.result, p.err = helper.finish(ctx, p)
		})
	}
	o.later = nil
}
