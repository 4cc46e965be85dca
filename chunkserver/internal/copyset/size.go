package copyset

// A checkpoint can hold a state of up to blockstore.StateMax bytes, and a copyset with a larger state stops on all
// replicas. Commands cannot be rejected for this at apply time, because replicas of the previous release would accept them
// and diverge. So the leader checks before it proposes. It compares State.Size with a limit that leaves headroom for
// commands in flight. Above the limit it accepts only commands for which View.Grows returns false.

// The maximum encoded size of each part of a state (see Marshal), in bytes. An outcome other than OK counts with its
// size in memory, which is larger.
const (
	volumeBytes   = 113
	versionBytes  = 42
	pairBytes     = 43
	doneBytes     = 3
	otherBytes    = 88
	swapBytes     = 46
	exchangeBytes = 61
)

// Size returns an upper bound of the encoded size in bytes, excluding the members. It takes constant time.
func (s *State) Size() int { return s.bytes }

// count updates Size for a volume and one of its initiators.
func (s *State) count(v *volume, ini *initiator) {
	exchanges := len(v.exchanges) * exchangeBytes
	pair := pairBytes + ini.win.n*doneBytes + len(ini.win.other)*otherBytes + len(ini.swaps)*swapBytes
	s.bytes += exchanges - v.bytes + pair - ini.bytes
	v.bytes, ini.bytes = exchanges, pair
}

// counted returns the share of Size taken by a volume's initiators and exchanges.
func (v *volume) counted() int {
	n := v.bytes
	for _, ini := range v.initiators {
		n += ini.bytes
	}
	return n
}

// Grows reports whether a command may enlarge the state. It does not if it only raises existing records, or forgets as
// much as it adds. That is true of a write with the lowest unacknowledged sequence number, which every client has. This
// allows one extra outcome per initiator.
func (v *View) Grows(c *Command) bool {
	if c.Op.IsCutOp() || c.Op.IsBaseOp() || c.Op.IsMoveOp() {
		return c.Op == OpHold || c.Op == OpPause || c.Op == OpRebase // not OpLose, for which a closed copyset could never make room
	}
	vol := v.volumes[c.Chunk.Volume]
	if vol == nil {
		return c.Op != OpDigest && c.Op != OpOpen
	}
	if vol.deleted || c.Op == OpDeleteVolume || c.Op == OpRaiseAccess {
		return false
	}
	if c.Op == OpDescribe {
		return true
	}
	_, known := vol.fences[c.Initiator]
	return !known || c.Op == OpCompareAndWrite || c.Op != OpRaise && c.LowWater < c.Seq
}
