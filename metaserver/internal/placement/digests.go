package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// compareDigests compares the digests of a copyset's replicas. It is a pure function.
//
//	peer 1  index 900  sum A ─┐
//	peer 2  index 900  sum A ─┼─► the newest index for which two members have a digest ─► A has the majority: peer 3 is odd
//	peer 3  index 900  sum B ─┘
//
// A replica is odd only if a majority of the voters agree on a digest and the replica has a different one. Without such
// a majority, a difference only raises an alarm, because digests cannot show which replica is right.

// Digest is a checksum of a replica's data after the entry at Index. Digests of different formats are not comparable.
type Digest struct {
	Peer   layout.PeerID
	Index  uint64
	Format uint32
	Sum    [16]byte
}

// DigestVerdict is the result of a comparison.
type DigestVerdict struct {
	// Index is the index at which replicas were compared, or 0 if none were yet.
	Index uint64
	// Compared lists the compared members, sorted by id.
	Compared []layout.PeerID
	// Differ is true if the compared replicas are not all equal.
	Differ bool
	// Odd lists the members that differ from a majority of the voters, sorted by id.
	Odd []layout.PeerID
}

// compareDigests compares the digests of a copyset's members.
func compareDigests(voters []layout.PeerID, digests []Digest) DigestVerdict {
	var v DigestVerdict
	all := newestDigests(digests)
	if len(all) < 2 {
		return v
	}
	v.Index = all[0].Index
	count := map[[16]byte]int{}
	for _, d := range all {
		v.Compared = append(v.Compared, d.Peer)
		v.Differ = v.Differ || d.Sum != all[0].Sum
		if slices.Contains(voters, d.Peer) {
			count[d.Sum]++
		}
	}
	slices.Sort(v.Compared)
	if !v.Differ {
		return v
	}
	for sum, n := range count {
		if n <= len(voters)/2 {
			continue
		}
		for _, d := range all {
			if d.Sum != sum {
				v.Odd = append(v.Odd, d.Peer)
			}
		}
	}
	slices.Sort(v.Odd)
	return v
}

// newestDigests returns the digests of the highest index for which two or more exist in one format.
func newestDigests(digests []Digest) []Digest {
	type place struct {
		index  uint64
		format uint32
	}
	at := map[place][]Digest{}
	var best []Digest
	for _, d := range digests {
		p := place{d.Index, d.Format}
		at[p] = append(at[p], d)
	}
	for p, all := range at {
		better := best == nil || p.index > best[0].Index || (p.index == best[0].Index && len(all) > len(best))
		if len(all) >= 2 && better {
			best = all
		}
	}
	return best
}
