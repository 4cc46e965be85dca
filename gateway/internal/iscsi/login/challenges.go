package login

import (
	"crypto/sha256"
	"sync"
)

// challengesKept is the number of challenges that Challenges remembers: more than there can be logins under way.
const challengesKept = 8192

// Challenges remembers the latest CHAP challenges of a target, over all of its connections. An initiator that sends
// one of them as its own tries a reflection attack: one connection is to answer for another (RFC 7143 section
// 9.2.1). A repeated challenge reveals a random generator that can not be trusted. It may be used from any
// goroutine.
type Challenges struct {
	mu    sync.Mutex
	ring  [challengesKept]challengeSum
	next  int
	known map[challengeSum]struct{}
}

type challengeSum [16]byte

// NewChallenges returns a memory without challenges.
func NewChallenges() *Challenges { return &Challenges{known: map[challengeSum]struct{}{}} }

func sumOf(challenge []byte) challengeSum {
	sum := sha256.Sum256(challenge)
	return challengeSum(sum[:len(challengeSum{})])
}

// made records a new challenge. It returns false if the challenge was made before. A nil c remembers nothing.
func (c *Challenges) made(challenge []byte) bool {
	if c == nil {
		return true
	}
	sum := sumOf(challenge)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, again := c.known[sum]; again {
		return false
	}
	delete(c.known, c.ring[c.next])
	c.ring[c.next], c.known[sum] = sum, struct{}{}
	c.next = (c.next + 1) % challengesKept
	return true
}

// has reports whether a challenge is one of the target's.
func (c *Challenges) has(challenge []byte) bool {
	if c == nil {
		return false
	}
	sum := sumOf(challenge)
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.known[sum]
	return known
}
