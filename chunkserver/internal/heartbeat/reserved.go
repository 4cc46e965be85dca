package heartbeat

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/reservedspace"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// reservedReport returns the disk's response to the orders about reserved space.
func (c *Config) reservedReport() *metav1.ReservedSpaceReport {
	if c.Reserved == nil {
		return nil
	}
	r := c.Reserved.Report()
	return &metav1.ReservedSpaceReport{Sum: r.Sum, Checked: r.Checked, Missing: uint64(r.Missing)}
}

// takeReservedOrder passes on the part of a response that is about reserved space, if it has one.
func (c *Config) takeReservedOrder(o *metav1.ReservedSpaceOrder) {
	if c.Reserved == nil || o == nil {
		return
	}
	sizes := map[layout.VolumeID]int64{}
	for v, size := range o.GetSizes() {
		sizes[layout.VolumeID(v)] = int64(size)
	}
	c.Reserved.Take(reservedspace.Order{
		Sum: o.GetSum(), Sizes: sizes, Shared: int64(o.GetShared()), Absent: int64(o.GetAbsent()), Check: o.GetCheck(),
	})
}

// sharedBytes returns what the reserved volumes of a copyset share with their versions. Only a leader reports it.
func (c *Config) sharedBytes(g *multiraft.Report) map[layout.VolumeID]int64 {
	if c.Reserved == nil || len(g.Versions) == 0 {
		return nil
	}
	return c.Reserved.Shared(g.Copyset)
}
