package volume

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The range and the default of a volume's weight.
const (
	WeightMin     = 1
	WeightDefault = chunkclient.WeightDefault
	WeightMax     = 10000
)

// weights holds the weights that are not the default.
type weights struct {
	m sync.Map // layout.VolumeID to int
}

// SetWeight sets a volume's weight. Volumes that compete for a chunkserver share it in proportion to their weights. A
// weight outside WeightMin to WeightMax is clamped, except that 0 restores WeightDefault and forgets the volume. The
// weight applies to the next operations of all the volume's handles, including handles that are opened later.
func (c *Client) SetWeight(id layout.VolumeID, weight int) {
	if weight == 0 || weight == WeightDefault {
		c.weights.m.Delete(id)
		return
	}
	c.weights.m.Store(id, min(max(weight, WeightMin), WeightMax))
}

// Weight returns a volume's weight.
func (c *Client) Weight(id layout.VolumeID) int {
	if w, ok := c.weights.m.Load(id); ok {
		return w.(int)
	}
	return WeightDefault
}
