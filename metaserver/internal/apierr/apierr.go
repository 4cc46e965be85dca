// Package apierr defines the errors with which the metaserver rejects a request. An Error has a Kind for programs, and a
// message for people that gives the cause and the remedy. Package metarpc maps each Kind to a gRPC code.
package apierr

import (
	"errors"
	"fmt"
)

// Kind is the reason of a refusal.
type Kind uint8

// The kinds.
const (
	// Invalid: the request can never be right.
	Invalid Kind = iota + 1
	// NotFound: the request names a thing that does not exist.
	NotFound
	// Exists: the thing to be made exists already.
	Exists
	// Precondition: the present state does not allow it; the text names the first step to take.
	Precondition
	// Exhausted: a limit is reached.
	Exhausted
	// Denied: the caller belongs to another cluster, or has a wrong identity.
	Denied
)

// Error is a refusal. Nothing was changed.
type Error struct {
	Kind Kind
	// Text is a sentence without a full stop.
	Text string
}

func (e *Error) Error() string { return e.Text }

// New returns a refusal with a formatted sentence.
func New(k Kind, format string, args ...any) error {
	return &Error{Kind: k, Text: fmt.Sprintf(format, args...)}
}

// Is tells whether err is a refusal of a kind.
func Is(err error, k Kind) bool {
	var e *Error
	return errors.As(err, &e) && e.Kind == k
}

// FormatBytes formats a size in the largest binary unit of which it is a whole number.
func FormatBytes(n uint64) string {
	for _, u := range []struct {
		name string
		size uint64
	}{{"PiB", 1 << 50}, {"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}} {
		if n > 0 && n%u.size == 0 {
			return fmt.Sprintf("%d%s", n/u.size, u.name)
		}
	}
	return fmt.Sprintf("%d bytes", n)
}
