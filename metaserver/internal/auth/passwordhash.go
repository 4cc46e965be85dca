package auth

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

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// A passwordGuard hashes the passwords of users with argon2id, and slows guessing down.
//
// One hash is computed at a time, and few may wait. So sign-ins take a bounded share of a metaserver's memory and of one
// processor. Failures are counted for each name, whether a user has it or not: answers do not show which users exist.

const (
	// passwordMin is in characters, passwordMax in bytes.
	passwordMin, passwordMax = 12, 1024
	// typedMax bounds the bytes that are normalized. No form of a valid password is that long.
	typedMax = 4 * passwordMax
	// argonPasses and memory (KiB) are the costs of a new hash.
	argonPasses, argonMemory = 2, 19 << 10
	saltBytes, sumBytes      = 16, 32
	// hashQueueMax bounds the calls that wait for their turn.
	hashQueueMax = 16
	// freeFailures is the number of failures without a wait. The wait then doubles from a second up to backoffMax.
	freeFailures = 5
	backoffMax   = time.Minute
	// forgetAfter is the time after which failures count no more.
	forgetAfter = time.Hour
	// failureSlots bounds the counters. Names share them, so no number of other names can push a count out.
	failureSlots = 4096
)

// PasswordHash is the stored form of a password.
type PasswordHash struct {
	Passes uint32 `json:"passes"`
	Memory uint32 `json:"memory_kib"`
	Salt   []byte `json:"salt"`
	Sum    []byte `json:"sum"`
}

// passwordGuard makes and checks hashes. The zero value is ready. It is safe for use by several goroutines.
type passwordGuard struct {
	turn sync.Mutex // held while a hash is computed, and guards the fields below it
	seed maphash.Seed
	// failures is made at the first check.
	failures []signInFailures

	mu      sync.Mutex
	waiting int
}

type signInFailures struct {
	count int
	last  time.Time
}

// wait returns the time until the next attempt is taken.
func (f signInFailures) wait(now time.Time) time.Duration {
	if f.count < freeFailures {
		return 0
	}
	return min(time.Second<<min(f.count-freeFailures, 8), backoffMax) - max(now.Sub(f.last), 0)
}

// enter waits for the turn.
func (g *passwordGuard) enter(ctx context.Context) (leave func(), err error) {
	g.mu.Lock()
	if g.waiting >= hashQueueMax {
		g.mu.Unlock()
		return nil, apierr.New(apierr.Exhausted, "too many passwords are being checked: try again in a moment, or sign in with a token")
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

func (h *PasswordHash) of(text string) []byte {
	return argon2.IDKey([]byte(text), h.Salt, h.Passes, h.Memory, 1, sumBytes)
}

// matches reports whether text is the password in any Unicode normalization form. Earlier releases hashed passwords as
// they were typed. The time depends on text only.
func (h *PasswordHash) matches(text string) bool {
	text = text[:min(len(text), typedMax)]
	equal := 0
	for _, form := range slices.Compact(slices.Sorted(slices.Values([]string{text, norm.NFC.String(text), norm.NFD.String(text)}))) {
		equal |= subtle.ConstantTimeCompare(h.of(form), h.Sum)
	}
	return equal == 1
}

// hash returns the hash of a new password, in Unicode normalization form C.
func (g *passwordGuard) hash(ctx context.Context, text string) (*PasswordHash, error) {
	if text = norm.NFC.String(text[:min(len(text), typedMax)]); utf8.RuneCountInString(text) < passwordMin || len(text) > passwordMax {
		return nil, apierr.New(apierr.Invalid, "a password must have at least %d characters and at most %d bytes", passwordMin, passwordMax)
	}
	leave, err := g.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	h := &PasswordHash{Passes: argonPasses, Memory: argonMemory, Salt: make([]byte, saltBytes)}
	_, _ = rand.Read(h.Salt) // crypto/rand.Read never fails: it ends the process instead
	h.Sum = h.of(text)
	return h, nil
}

// check tells whether text is the password with the hash. h is nil for a name without a password, and the check takes
// as long then.
func (g *passwordGuard) check(ctx context.Context, name, text string, h *PasswordHash, now time.Time) (bool, error) {
	leave, err := g.enter(ctx)
	if err != nil {
		return false, err
	}
	defer leave()
	if g.failures == nil {
		g.seed, g.failures = maphash.MakeSeed(), make([]signInFailures, failureSlots)
	}
	f := &g.failures[maphash.String(g.seed, name)%failureSlots]
	if now.Sub(f.last) > forgetAfter {
		f.count = 0
	}
	if wait := f.wait(now); wait > 0 {
		return false, apierr.New(apierr.Exhausted, "too many failed sign-ins with this name: try again in %v, or sign in with a token",
			wait.Truncate(time.Second)+time.Second)
	}
	if h == nil {
		h = &PasswordHash{Passes: argonPasses, Memory: argonMemory, Salt: make([]byte, saltBytes)}
	}
	if !h.matches(text) {
		f.count, f.last = f.count+1, now
		return false, nil
	}
	f.count = 0
	return true, nil
}
