package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/unmaplist"
)

// unmap is UNMAP (SBC-3 5.28). All descriptors are checked before the first one is carried out. Unmapped ranges
// read as zeroes.
func unmap(ctx context.Context, a *attachment, c *Command) {
	n := int(c.u16(7))
	if n == 0 {
		return
	}
	p, ok := c.parameterList(n)
	if !ok {
		return
	}
	if n < unmaplist.Header {
		c.fail(sense.Data{Code: sense.ParameterListLengthError})
		return
	}
	list, limits := unmaplist.Parse(p), a.unit.Config().Limits
	at, code := list.Check(limits.MaxUnmapDescriptors, uint64(limits.MaxUnmap)>>a.unit.Shift(), a.unit.Blocks())
	if code != sense.NoSense {
		c.refuse(code, sense.InData(at, -1))
		return
	}
	list.Runs(func(run unmaplist.Extent) bool {
		e := extent{lba: run.LBA, blocks: run.Blocks}
		if err := a.deallocate(ctx, a.offset(e), a.bytes(e)); err != nil {
			c.failBackend(ctx, err, true)
			return false
		}
		return true
	})
}
