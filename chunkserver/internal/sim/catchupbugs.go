package sim

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
)

// catchUps reports whether the bug is one of raft snapshots that are differences.
func (b Bug) catchUps() bool { return b >= WriteUnrecorded && b <= StagingNotSynced }

// rangeIndexAt is the offset of the log index in an encoded range of a receiver.
const rangeIndexAt = 16

// offered alters by the bug what a receiver says that it has.
func (b *bugHooks) offered(s *cluster.Stream, have []byte) {
	le := binary.LittleEndian
	for at := 0; at < len(have); at += cluster.RangeLen {
		index := have[at+rangeIndexAt:]
		staged := at+cluster.RangeLen < len(have)
		switch {
		case b.Bug == HaveTooNew && !staged && le.Uint64(index) > 0:
			le.PutUint64(index, le.Uint64(index)+1)
		case b.Bug == StagingTakenAsCurrent && staged:
			le.PutUint64(index, s.Index())
		}
	}
}
