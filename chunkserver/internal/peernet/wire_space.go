package peernet

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/storage/protofield"
)

// The field numbers of a beat's space report in raftv1.Message.
const (
	messageSpace              = 5
	messageShare              = 6
	messageMarginSpace        = 7
	messageMarginOverwrites   = 8
	messageMarginLocks        = 9
	messageMarginGrowth       = 10
	messageMarginVolumeGrowth = 11
	messagePurgePossible      = 13
	messageBulkSpace          = 14
	messageBulkGrowth         = 15
)

// sizeReport returns the length of a report's fields.
func sizeReport(r *diskspace.Report) int {
	var scratch [128]byte
	return len(appendReport(scratch[:0], r))
}

func appendReport(b []byte, r *diskspace.Report) []byte {
	b = protofield.AppendVarint(b, messageSpace, uint64(r.Verdict))
	b = protofield.AppendVarint(b, messageShare, uint64(r.Share))
	b = protofield.AppendVarint(b, messageMarginSpace, uint64(r.Margin.Verdict))
	b = protofield.AppendVarint(b, messageMarginOverwrites, uint64(r.Margin.Overwrites))
	b = protofield.AppendVarint(b, messageMarginLocks, uint64(r.Margin.Locks))
	b = protofield.AppendVarint(b, messageMarginGrowth, uint64(r.Margin.Growth))
	b = protofield.AppendVarint(b, messageBulkSpace, uint64(r.Bulk.Verdict))
	b = protofield.AppendVarint(b, messageBulkGrowth, uint64(r.Bulk.Growth))
	if r.PurgePossible {
		b = protofield.AppendVarint(b, messagePurgePossible, 1)
	}
	return protofield.AppendVarint(b, messageMarginVolumeGrowth, uint64(r.Margin.VolumeGrowth))
}

// parseReport stores f in r if it is a field of a report.
func parseReport(f *protofield.Field, r *diskspace.Report) {
	verdict := min(diskspace.Verdict(f.Number), diskspace.Full)
	bytes := max(int64(f.Number), 0)
	switch {
	case f.Is(messageSpace, protowire.VarintType):
		r.Verdict = verdict
	case f.Is(messageShare, protowire.VarintType):
		r.Share = bytes
	case f.Is(messageMarginSpace, protowire.VarintType):
		r.Margin.Verdict = verdict
	case f.Is(messageMarginOverwrites, protowire.VarintType):
		r.Margin.Overwrites = bytes
	case f.Is(messageMarginLocks, protowire.VarintType):
		r.Margin.Locks = bytes
	case f.Is(messageMarginGrowth, protowire.VarintType):
		r.Margin.Growth = bytes
	case f.Is(messageMarginVolumeGrowth, protowire.VarintType):
		r.Margin.VolumeGrowth = bytes
	case f.Is(messagePurgePossible, protowire.VarintType):
		r.PurgePossible = f.Number != 0
	case f.Is(messageBulkSpace, protowire.VarintType):
		r.Bulk.Verdict = verdict
	case f.Is(messageBulkGrowth, protowire.VarintType):
		r.Bulk.Growth = bytes
	}
}
