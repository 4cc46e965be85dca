// Package password hashes the passwords of users with argon2id, and slows guessing down.
//
// One hash is computed at a time, and few may wait. So sign-ins take a bounded share of a metaserver's memory and of one
// processor. Failures are counted for each name, whether a user has it or not: answers do not show which users exist.
package password

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"hash/maphash"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/unicode/norm"

	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
)

const (
	// lengthMin is in characters, lengthMax in bytes.
	lengthMin, lengthMax = 12, 1024
	// typedMax bounds the bytes that are normalized. No form of a valid password is that long.
	typedMax = 4 * lengthMax
	// passes and memory (KiB) are the costs of a new hash.
	passes, memory      = 2, 19 << 10
	saltBytes, sumBytes = 16, 32
	// waitingMax bounds the calls that wait for their turn.
	waitingMax = 16
	// free is the number of failures without a wait. The wait then doubles from a second up to waitMax.
	free    = 5
	waitMax = time.Minute
	// forgetAfter is the time after which failures count no more.
	forgetAfter = time.Hour
	// places bounds the counters. Names share them, so no number of other names can push a count out.
	places = 4096
)

// Hash is the stored form of a password.
type Hash struct {
	Passes uint32 `json:"passes"`
	Memory uint32 `json:"memory_kib"`
	Salt   []byte `json:"salt"`
	Sum    []byte `json:"sum"`
}

// Guard makes and checks hashes. The zero value is ready. It is safe for use by several goroutines.
type Guard struct {
	turn sync.Mutex // held while a hash is computed, and guards the fields below it
	seed maphash.Seed
	// failures is made at the first check.
	failures []failures

	mu      sync.Mutex
	waiting int
}

type failures struct {
	count int
	last  time.Time
}

// wait returns the time until the next attempt is taken.
func (f failures) wait(now time.Time) time.Duration {
	if f.count < free {
		return 0
	}
	return min(time.Second<<min(f.count-free, 8), waitMax) - max(now.Sub(f.last), 0)
}

// enter waits for the turn.
func (g *Guard) enter(ctx context.Context) (leave func(), err error) {
	g.mu.Lock()
	if g.waiting >= waitingMax {
		g.mu.Unlock()
		return nil, refuse.As(refuse.Exhausted, "too many passwords are being checked: try again in a moment, or sign in with a token")
	}
	g.waiting++
	g.mu.Unlock()
	g.turn.Lock()
	leave = func() {
		g.turn.Unlock()
		g.mu.Lock()
		defer g.mu.Unlock()
		g.waiting--
	}
	if ctx.Err() != nil {
		leave()
		return nil, ctx.Err()
	}
	return leave, nil
}

func (h *Hash) of(text string) []byte {
	return argon2.IDKey([]byte(text), h.Salt, h.Passes, h.Memory, 1, sumBytes)
}

// matches reports whether text is the password in any Unicode normalization form. Earlier releases hashed passwords as
// they were typed. The time depends on text only.
func (h *Hash) matches(text string) bool {
	text = text[:min(len(text), typedMax)]
	equal := 0
	for _, form := range slices.Compact(slices.Sorted(slices.Values([]string{text, norm.NFC.String(text), norm.NFD.String(text)}))) {
		equal |= subtle.ConstantTimeCompare(h.of(form), h.Sum)
	}
	return equal == 1
}

// Make returns the hash of a new password, in Unicode normalization form C.
func (g *Guard) Make(ctx context.Context, text string) (*Hash, error) {
	if text = norm.NFC.String(text[:min(len(text), typedMax)]); utf8.RuneCountInString(text) < lengthMin || len(text) > lengthMax {
		return nil, refuse.As(refuse.Invalid, "a password has %d characters or more, and at most %d bytes", lengthMin, lengthMax)
	}
	leave, err := g.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	h := &Hash{Passes: passes, Memory: memory, Salt: make([]byte, saltBytes)}
	_, _ = rand.Read(h.Salt) // crypto/rand.Read never fails: it ends the process instead
	h.Sum = h.of(text)
	return h, nil
}

// Check tells whether text is the password with the hash. h is nil for a name without a password, and the check takes
// as long then.
func (g *Guard) Check(ctx context.Context, name, text string, h *Hash, now time.Time) (bool, error) {
	leave, err := g.enter(ctx)
	if err != nil {
		return false, err
	}
	defer leave()
	if g.failures == nil {
		g.seed, g.failures = maphash.MakeSeed(), make([]failures, places)
	}
	f := &g.failures[maphash.String(g.seed, name)%places]
	if now.Sub(f.last) > forgetAfter {
		f.count = 0
	}
	if wait := f.wait(now); wait > 0 {
		return false, refuse.As(refuse.Exhausted, "too many sign-ins with this name have failed: try again in %v, or sign in with a token",
			wait.Truncate(time.Second)+time.Second)
	}
	if h == nil {
		h = &Hash{Passes: passes, Memory: memory, Salt: make([]byte, saltBytes)}
	}
	if !h.matches(text) {
		f.count, f.last = f.count+1, now
		return false, nil
	}
	f.count = 0
	return true, nil
}
