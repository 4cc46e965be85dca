package login

import (
	"crypto/sha256"
	"sync"
)

// challengesKept is the number of challenges that Challenges remembers. It exceeds the limit on concurrent logins.
const challengesKept = 8192

// Challenges remembers a target's latest CHAP challenges across all its connections. An initiator that sends one of
// them as its own is attempting a reflection attack, in which one connection computes the response for another (RFC
// 7143 section 9.2.1). A challenge that is generated twice reveals a broken random number generator. Challenges is safe
// for concurrent use.
type Challenges struct {
	mu    sync.Mutex
	ring  [challengesKept]challengeSum
	next  int
	known map[challengeSum]struct{}
}

type challengeSum [16]byte

// NewChallenges returns an empty Challenges.
func NewChallenges() *Challenges { return &Challenges{known: map[challengeSum]struct{}{}} }

func sumOf(challenge []byte) challengeSum {
	sum := sha256.Sum256(challenge)
	return challengeSum(sum[:len(challengeSum{})])
}

// add records a new challenge. It returns false if the challenge is a duplicate. A nil c remembers nothing.
func (c *Challenges) add(challenge []byte) bool {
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
	c.ring[c.next] = sum
	c.known[sum] = struct{}{}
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
