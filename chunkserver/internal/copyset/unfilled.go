package copyset

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A fill gives a volume the content of a source while hosts use it. An unfilled block is a lost block that a worker can
// still supply.
//
//	OpLose     with a layout.UnfilledBase, starts the fill that has its number
//	OpSupply   writes or zeroes those blocks of a range that are still unfilled
//	OpDetach   ends the fill; the blocks that are still unfilled become zeroes
//
// Invariants:
//
//  1. An OpSupply changes only unfilled blocks of its own OpLose. A late or repeated one cannot overwrite a host's write, a
//     later content, or a block that a salvage has lost. So it needs no fence and no sequence number.
//  2. A command that needs an unfilled block gets Unfilled. That outcome is stored, so a duplicate has no effect even after
//     the block was supplied.
//  3. Only a content has an unfilled base. In a version of it, the unfilled blocks are lost.

// validateSupply is Validate for OpSupply, which has the fill's number in Seq.
func (c *Command) validateSupply() error {
	switch n := len(c.Payload); {
	case c.Chunk.Volume == 0 || c.Seq == 0:
		return errors.New("supply without a volume or a number")
	case (c.Offset|c.Length)%layout.BlockSize != 0:
		return fmt.Errorf("supply of %d bytes at %d", c.Length, c.Offset)
	case n != 0 && n != int(c.Length) || n > WriteMax || n != len(c.CRCs)*layout.BlockSize:
		return fmt.Errorf("supply of %d bytes with %d bytes and %d checksums", c.Length, n, len(c.CRCs))
	}
	return CheckRange(c.Offset, c.Length)
}

// startsFill reports whether the command is an OpLose with an unfilled base.
func (c *Command) startsFill() bool {
	return c.Op == OpLose && len(c.Payload) == baseBytes && c.base().Unfilled()
}

// supply runs an OpSupply on a volume with the given cuts. It is no change by an initiator, so it ends no exchange.
func supply(c *Command, now *cuts, d Data) (Outcome, error) {
	switch {
	case uint64(c.Seq) != now.rebased:
		return Outcome{Code: StaleCut, Cut: now.rebased}, nil
	case !now.base.Unfilled():
		return Outcome{Code: OK}, nil
	}
	return Outcome{Code: OK}, d.Versions().Supply(c.Chunk, c.Offset, c.Length, c.Payload, c.CRCs)
}

// missing returns the outcome of a mutation that needs a lost or unfilled block.
func (v *volume) missing() Outcome {
	if v.cuts.base.Unfilled() {
		return Outcome{Code: Unfilled}
	}
	return Outcome{Code: Lost}
}

// withFill adds the number of the volume's last fill to an Unfilled. It is not stored with the outcome.
func (v *volume) withFill(o Outcome) Outcome {
	if o.Code == Unfilled {
		o.Cut = v.cuts.rebased
	}
	return o
}

// Fill returns the number of a volume's last OpRebase or OpLose, and whether that has started a fill which has not ended.
func (v *View) Fill(id layout.VolumeID) (number uint64, unfilled bool) {
	if vv := v.volumes[id]; vv != nil {
		return vv.rebased, vv.unfilled
	}
	return 0, false
}
