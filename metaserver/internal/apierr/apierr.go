// Package apierr defines the errors with which the metaserver rejects a request. An Error has a Kind for programs, and a
// message for people that gives the cause and the remedy. Package metarpc maps each Kind to a gRPC code.
package apierr

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// Kind classifies an Error.
type Kind uint8

// The kinds of errors.
const (
	// Invalid means that the request is invalid regardless of the cluster's state.
	Invalid Kind = iota + 1
	// NotFound means that the request refers to something that does not exist.
	NotFound
	// Exists means that the object to be created already exists.
	Exists
	// Precondition means that the current state does not allow the request. The message says what to do first.
	Precondition
	// Exhausted means that a limit has been reached.
	Exhausted
	// Denied means that the caller belongs to another cluster or has the wrong identity.
	Denied
	// Reused means that a LUN has had another volume, which a host may still know.
	Reused
)

// Error is the rejection of a request. Nothing was changed.
type Error struct {
	Kind Kind
	// Text is the message, without a trailing period.
	Text string
	// Advice has the parts of Text that are about command-line flags.
	Advice []action.Advice
}

func (e *Error) Error() string { return e.Text }

// New returns an *Error with a formatted message. The arguments of type action.Advice become its Advice.
func New(k Kind, format string, args ...any) error {
	e := &Error{Kind: k, Text: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		if a, ok := arg.(action.Advice); ok {
			e.Advice = append(e.Advice, a)
		}
	}
	return e
}

// Unconfirmed rejects a request that does harm, and lacks the field "confirmed". The message describes the harm, and the
// safer way.
func Unconfirmed(format string, args ...any) error {
	return New(Precondition, "%s. %s", fmt.Sprintf(format, args...), action.Confirmed.Say("To continue anyway, add --yes"))
}

// Is reports whether err is or wraps an *Error of kind k.
func Is(err error, k Kind) bool {
	var e *Error
	return errors.As(err, &e) && e.Kind == k
}
