package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// DigestComparison compares the members of one copyset as their digests arrive. The zero value has no digests.
type DigestComparison struct {
	// Verdict is the last result.
	Verdict DigestVerdict
	// digests are the latest digests of the members.
	digests map[layout.PeerID]Digest
	// disproved holds the members that differ from a majority, with the digest that showed it. They stay disproved.
	disproved map[layout.PeerID]Digest
}

// Add adds a digest, and reports whether it is new.
func (c *DigestComparison) Add(d Digest) bool {
	if d.Index == 0 || d == c.digests[d.Peer] {
		return false
	}
	if c.digests == nil {
		c.digests = map[layout.PeerID]Digest{}
	}
	c.digests[d.Peer] = d
	return true
}

// Disproved returns the digest that showed a member to differ from the majority. Its Index is 0 if there is none.
func (c *DigestComparison) Disproved(id layout.PeerID) Digest { return c.disproved[id] }

// DigestChange is the result of Compare.
type DigestChange uint8

const (
	// DigestsUnchanged means that there is no difference, or that a known one persists.
	DigestsUnchanged DigestChange = iota
	// DigestsChanged means that replicas differ in a different way than before.
	DigestsChanged
	// DigestsDiverged means that replicas differ, and did not before.
	DigestsDiverged
)

// Compare compares the digests of the members, and discards those of other peers.
func (c *DigestComparison) Compare(members, voters []layout.PeerID) DigestChange {
	gone := func(id layout.PeerID) bool { return !slices.Contains(members, id) }
	var digests []Digest
	for _, id := range members {
		if d, ok := c.digests[id]; ok && c.disproved[id].Index == 0 {
			digests = append(digests, d)
		}
	}
	for id := range c.digests {
		if gone(id) {
			delete(c.digests, id)
			delete(c.disproved, id)
		}
	}
	old := c.Verdict
	v := compareDigests(voters, digests)
	if !v.Differ && len(c.disproved) > 0 {
		return DigestsUnchanged // the remaining members agree, as expected
	}
	if !v.Differ && old.Differ && v.Index <= old.Index && !slices.ContainsFunc(old.Compared, gone) {
		return DigestsUnchanged // one member already has a later digest; wait for the others to reach it
	}
	c.Verdict = v
	if !v.Differ || old.Differ && slices.Equal(old.Odd, v.Odd) {
		return DigestsUnchanged
	}
	for _, id := range v.Odd {
		if c.disproved == nil {
			c.disproved = map[layout.PeerID]Digest{}
		}
		c.disproved[id] = c.digests[id]
	}
	if old.Differ {
		return DigestsChanged
	}
	return DigestsDiverged
}
