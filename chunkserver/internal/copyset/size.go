package copyset

// A checkpoint has room for a state of blockstore.StateMax bytes, and a copyset whose state is longer stops on all
// replicas. No command is refused for that when it is applied: replicas of earlier releases would not refuse it, and
// would differ. So the leader checks before it proposes. It compares State.Size with a limit that leaves room for
// commands on their way. Above the limit it takes only commands for which View.Grows returns false.

// The most that each part of a state takes in its encoding (see Marshal), in bytes. An outcome that is not OK counts
// with its size in memory, which is more.
const (
	volumeBytes   = 69
	versionBytes  = 41
	pairBytes     = 43
	doneBytes     = 3
	otherBytes    = 88
	swapBytes     = 46
	exchangeBytes = 61
)

// Size returns the most that the encoding takes, in bytes, without the members. It costs nothing.
func (s *State) Size() int { return s.bytes }

// count brings Size up to date with a volume and one of its initiators.
func (s *State) count(v *volume, ini *initiator) {
	exchanges := len(v.exchanges) * exchangeBytes
	pair := pairBytes + ini.win.n*doneBytes + len(ini.win.other)*otherBytes + len(ini.swaps)*swapBytes
	s.bytes += exchanges - v.bytes + pair - ini.bytes
	v.bytes, ini.bytes = exchanges, pair
}

// counted returns the part of Size that the initiators and exchanges of a volume have.
func (v *volume) counted() int {
	n := v.bytes
	for _, ini := range v.initiators {
		n += ini.bytes
	}
	return n
}

// Grows tells whether a command may make the state larger. A command does not if it only raises existing records, or
// forgets as much as it adds. That is so for a write with the lowest number that is not settled, and each client has
// one of them. One outcome for each initiator comes on top.
func (v *View) Grows(c *Command) bool {
	if c.Op.Cuts() || c.Op.Bases() {
		return c.Op == OpHold || c.Op == OpRebase
	}
	vol := v.volumes[c.Chunk.Volume]
	if vol == nil {
		return c.Op != OpDigest
	}
	if vol.deleted || c.Op == OpDeleteVolume || c.Op == OpRaiseAccess {
		return false
	}
	_, known := vol.fences[c.Initiator]
	return !known || c.Op == OpCompareAndWrite || c.Op != OpRaise && c.LowWater < c.Seq
}
