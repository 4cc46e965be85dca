package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// LostBlocks returns the message for the copysets that may have lost blocks, and their count, which may be nil. It
// returns nil if no block is lost.
func LostBlocks(in []layout.CopysetID, counted *snapshots.Loss) *metav1.LostBlocks {
	switch {
	case len(in) == 0, counted != nil && counted.Bytes == 0:
		return nil
	case counted == nil:
		return &metav1.LostBlocks{Copysets: layout.Numbers(in)}
	}
	out := &metav1.LostBlocks{Copysets: layout.Numbers(counted.Copysets), CountedUnixMs: counted.At.UnixMilli(), Bytes: uint64(counted.Bytes)}
	for _, r := range counted.Ranges {
		out.Ranges = append(out.Ranges, &metav1.LostRange{Offset: uint64(r.Offset), Length: uint64(r.Length)})
	}
	return out
}
