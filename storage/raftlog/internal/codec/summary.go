package codec

import (
	"hash/crc32"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// summaryTerm distinguishes a summary from padding.
	summaryTerm = 1
	// GroupSummaryBytes is the length of an encoded GroupSummary.
	GroupSummaryBytes = 60
)

// GroupSummary is what a summary record says about one copyset.
type GroupSummary struct {
	Copyset layout.CopysetID
	State   HardState
	// Index and Term identify the last entry that is no longer needed, and Last is the index of the last entry.
	Index, Term, Last uint64
	// Places is the checksum of the places of the entries after Index; see AddPlace.
	Places uint32
}

// Summary returns the header of a summary record in batch seq.
func Summary(seq uint64) Record { return Record{Type: Remove, Batch: uint32(seq), Term: summaryTerm} }

// IsSummary reports whether r is a summary record.
func (r *Record) IsSummary() bool { return r.isCopy() && r.Index == 0 && r.Term == summaryTerm }

// AddPlace adds the place of an entry's record to the checksum sum.
func AddPlace(sum uint32, segment uint64, off uint32) uint32 {
	var b [12]byte
	le.PutUint64(b[:], segment)
	le.PutUint32(b[8:], off)
	return crc32.Update(sum, castagnoli, b[:])
}

// AppendTo appends the encoding.
func (s *GroupSummary) AppendTo(b []byte) []byte {
	for _, v := range [...]uint64{uint64(s.Copyset), s.State.Term, s.State.Vote, s.State.Commit, s.Index, s.Term, s.Last} {
		b = le.AppendUint64(b, v)
	}
	return le.AppendUint32(b, s.Places)
}

// ParseSummary decodes the payload of a summary record. It returns false if that is invalid.
func ParseSummary(p []byte) (all []GroupSummary, ok bool) {
	for ; len(p) >= GroupSummaryBytes; p = p[GroupSummaryBytes:] {
		s := GroupSummary{
			Copyset: layout.CopysetID(le.Uint64(p)),
			Index:   le.Uint64(p[32:]), Term: le.Uint64(p[40:]), Last: le.Uint64(p[48:]), Places: le.Uint32(p[56:]),
		}
		s.State, _ = ParseHardState(p[8:32])
		if s.Copyset == 0 || s.Last < s.Index {
			return nil, false
		}
		all = append(all, s)
	}
	return all, len(p) == 0
}
