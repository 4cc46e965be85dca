package codec

// HardState is the payload of a state record: raft's hard state as a plain value.
type HardState struct{ Term, Vote, Commit uint64 }

// Payload returns the encoding.
func (h HardState) Payload() (p [StatePayload]byte) {
	le.PutUint64(p[0:], h.Term)
	le.PutUint64(p[8:], h.Vote)
	le.PutUint64(p[16:], h.Commit)
	return p
}

// ParseHardState decodes a payload. It returns false when the length is wrong.
func ParseHardState(p []byte) (h HardState, ok bool) {
	if len(p) != StatePayload {
		return h, false
	}
	return HardState{Term: le.Uint64(p), Vote: le.Uint64(p[8:]), Commit: le.Uint64(p[16:])}, true
}
