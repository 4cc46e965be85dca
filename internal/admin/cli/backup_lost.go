package cli

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const zeroLostUsage = "write zeroes in place of data that is damaged or missing in the backup, and list the ranges"

// lossOut is the data that could not be read from the backup of a volume, in JSON. Ranges may be only the first ones.
type lossOut struct {
	Volume string         `json:"volume"`
	Bytes  uint64         `json:"bytes"`
	Ranges []lostRangeOut `json:"ranges"`
	// Incomplete means that more may be lost. Zeroed means that the result exists, with zeroes in place of the ranges.
	Incomplete bool `json:"incomplete"`
	Zeroed     bool `json:"zeroed"`
}

var newLossOut = converter[*metav1.VolumeLoss, lossOut]()

// extractedLoss returns nil if nothing is lost.
func extractedLoss(volume string, l repository.Loss) *lossOut {
	if l.Cause == nil {
		return nil
	}
	o := &lossOut{Volume: volume, Bytes: uint64(l.Bytes), Zeroed: true}
	for _, r := range l.Ranges {
		o.Ranges = append(o.Ranges, lostRangeOut{uint64(r.Offset), uint64(r.Length)})
	}
	return o
}

// noteLosses lists lost ranges on standard error.
func (inv *invocation) noteLosses(all ...lossOut) {
	for _, o := range all {
		switch {
		case o.Bytes == 0:
			continue
		case o.Zeroed:
			inv.Err.Note("The backup is damaged. %s has zeroes in place of %s:", o.Volume, format.SizeWithUnit(o.Bytes))
		default:
			inv.Err.Note("The backup is damaged. %s would lack %s:", o.Volume, format.SizeWithUnit(o.Bytes))
		}
		rest := o.Bytes
		for _, r := range o.Ranges {
			inv.Err.Note("  offset %d, length %d", r.OffsetBytes, r.LengthBytes)
			rest -= min(rest, r.LengthBytes)
		}
		if rest > 0 {
			inv.Err.Note("  %s more in other ranges", format.SizeWithUnit(rest))
		}
	}
}

// lose handles data that an extraction cannot read.
func (x *extractor) lose(to exportSink, l repository.Loss) error {
	if !x.zeroLost {
		return fmt.Errorf("at least %s of the backup cannot be read, from offset %d on (%w). To extract the rest, with zeroes in place of the lost ranges, add --zero-lost",
			format.SizeWithUnit(uint64(l.Bytes)), l.Ranges[0].Offset, l.Cause)
	}
	if f, ok := to.(*partFile); ok {
		f.holdCheckpoint() // a resumed extraction has to find the loss again
	}
	x.lost.Add(l)
	return nil
}
