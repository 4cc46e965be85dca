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

const (
	// passwordMin is in characters, passwordMax in bytes.
	passwordMin, passwordMax = 12, 1024
	// typedMax bounds the bytes that are normalized. No form of a valid password is that long.
	typedMax = 4 * passwordMax
	// argonPasses and argonMemory (KiB) are the cost parameters of a new hash.
	argonPasses, argonMemory = 2, 19 << 10
	saltBytes, sumBytes      = 16, 32
	// hashQueueMax bounds the calls that are waiting to compute a hash.
	hashQueueMax = 16
	// freeFailures is the number of failures before backoff starts. The delay then doubles from one second up to
	// backoffMax.
	freeFailures = 5
	backoffMax   = time.Minute
	// forgetAfter is the time after which failures are forgotten.
	forgetAfter = time.Hour
	// failureSlots is the number of failure counters. Names share them, so no number of other names can evict a count.
	failureSlots = 4096
)

// PasswordHash is the stored form of a password.
type PasswordHash struct {
	Passes uint32 `json:"passes"`
	Memory uint32 `json:"memory_kib"`
	Salt   []byte `json:"salt"`
	Sum    []byte `json:"sum"`
}

// passwordGuard hashes and checks passwords with argon2id, and slows down guessing. The zero value is ready to use, and
// it is safe for concurrent use.
//
// Only one hash is computed at a time and the queue is short, so sign-ins use bounded memory and at most one CPU.
// Failures are counted per name whether or not the user exists, so responses do not reveal which users do.
type passwordGuard struct {
	turn sync.Mutex // held while a hash is computed, and guards the fields below it
	seed maphash.Seed
	// failures is allocated by the first check.
	failures []signInFailures

	mu      sync.Mutex
	waiting int
}

type signInFailures struct {
	count int
	last  time.Time
}

// wait returns the time until the next attempt is allowed.
func (f signInFailures) wait(now time.Time) time.Duration {
	if f.count < freeFailures {
		return 0
	}
	return min(time.Second<<min(f.count-freeFailures, 8), backoffMax) - max(now.Sub(f.last), 0)
}

// enter waits for the caller's turn to compute a hash.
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

// matches reports whether text is the password in any Unicode normalization form. Old hashes are of the password as it
// was typed. The time depends on text only.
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
	text = norm.NFC.String(text[:min(len(text), typedMax)])
	if utf8.RuneCountInString(text) < passwordMin || len(text) > passwordMax {
		return nil, apierr.New(apierr.Invalid, "a password must have at least %d characters and at most %d bytes", passwordMin, passwordMax)
	}
	leave, err := g.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	h := &PasswordHash{Passes: argonPasses, Memory: argonMemory, Salt: make([]byte, saltBytes)}
	_, _ = rand.Read(h.Salt) // crypto/rand.Read never fails: it crashes the program instead
	h.Sum = h.of(text)
	return h, nil
}

// check reports whether text matches h. For a name without a password h is nil, and the check takes just as long.
func (g *passwordGuard) check(ctx context.Context, name, text string, h *PasswordHash, now time.Time) (bool, error) {
	leave, err := g.enter(ctx)
	if err != nil {
		return false, err
	}
	defer leave()
	if g.failures == nil {
		g.seed = maphash.MakeSeed()
		g.failures = make([]signInFailures, failureSlots)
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
		f.count++
		f.last = now
		return false, nil
	}
	f.count = 0
	return true, nil
}
