package cli

import (
	"context"

	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// reuseHelp describes confirmReuse.
const reuseHelp = `If a LUN last had another volume, the command warns. On a terminal it then asks
for confirmation; a script continues. A host that has had the old volume gets
the new one only after it has logged out and in again.`

// confirmReuse runs f, which maps volumes. If the metaserver refuses to reuse a LUN, it treats that as the harm of a
// command, and then runs f again without the refusal.
func (inv *invocation) confirmReuse(ctx context.Context, f func(ctx context.Context, refuseReuse bool) error) error {
	err := f(ctx, true)
	if !adminapi.RefusedReuse(err) {
		return err
	}

	h := harm{
		Effects: []string{status.Convert(err).Message() + ". To get the new volume, such a host must log out and in again."},
		Safer:   []string{"First remove the old disk from all hosts, also from those that are not connected now. Or choose an unused LUN."},
		Answer:  "yes",
	}
	return inv.afterConsent(ctx, h, func(ctx context.Context) error { return f(ctx, false) })
}
