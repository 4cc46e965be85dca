package content

import "github.com/ashlar-storage/ashlar/storage/layout"

// Holding is what a copyset stores of a volume at one moment.
type Holding struct {
	// Content is the space that the volume has allocated, and Kept the space that only its versions have, in bytes.
	Content, Kept int64
	// Newest is the number of the newest live version, or 0, and Versions how many there are. Together they identify the
	// set, because a new version has the highest number.
	Newest   uint64
	Versions int
}

// Holdings returns the wanted volumes whose content has blocks. wanted is called with the copyset's lock held.
func (c *Content) Holdings(wanted func(layout.VolumeID) bool) map[layout.VolumeID]Holding {
	c.mu.RLock()
	defer c.mu.RUnlock()
	out := map[layout.VolumeID]Holding{}
	for v, blocks := range c.mu.Map.Usage {
		if !wanted(v) {
			continue
		}
		live := c.mu.Live(v)
		out[v] = Holding{
			Content: blocks * layout.BlockSize, Kept: c.mu.Kept[v] * layout.BlockSize, Newest: live.Newest(), Versions: len(live.Numbers),
		}
	}
	return out
}
