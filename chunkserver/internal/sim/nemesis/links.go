package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ratingMax is the longest time between two changes of a rating.
const ratingMax = time.Second

// RateLinks changes the quality of the chunkservers' links until Heal is called. The ratings do not depend on what the
// links carry, so a leader also steps down while it has a lease and commits entries.
func (x *Nemesis) RateLinks() {
	levels := []linkquality.Level{linkquality.Good, linkquality.Good, linkquality.Good, linkquality.Recovering, linkquality.Late, linkquality.Down}
	for !x.Quiet {
		n := x.Some()
		x.ratings[n.ID] = levels[x.Dice.IntN(len(levels))]
		x.Say("the links of chunkserver %d have quality %d", n.ID, x.ratings[n.ID])
		x.Sleep(x.Within(ratingMax))
	}
	clear(x.ratings[:])
}

// LinkQuality returns the quality of the link between two chunkservers.
func (x *Nemesis) LinkQuality(a, b layout.ChunkserverID) linkquality.Level {
	return max(x.ratings[a], x.ratings[b])
}
