package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
)

// orwrite16 is ORWRITE(16) (SBC-3 5.7): it sets each set bit of the data-out on the volume. Concurrent writes
// through any path are kept; see backend.Or.
func orwrite16(ctx context.Context, a *attachment, c *Command) {
	e := extent16(c)
	if !a.transferable(c, e) || e.blocks == 0 {
		return
	}
	data, ok := c.parameterList(int(a.bytes(e)))
	if !ok {
		return
	}
	if err := backend.Or(ctx, a.backend, &a.unit.Buffers, a.offset(e), data); err != nil {
		c.failBackend(ctx, err, true)
	}
}
