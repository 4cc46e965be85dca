package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// withCode gives an error of the command itself the code that -o json prints. It keeps the message.
func withCode(code codes.Code, err error) error {
	if err == nil {
		return nil
	}
	return &codedError{code, err}
}

type codedError struct {
	code codes.Code
	error
}

func (e *codedError) Unwrap() error { return e.error }

// codeOf returns the code of a command's error. That of a failed call is kept through any wrapping.
func codeOf(err error) codes.Code {
	if coded, ok := errors.AsType[*codedError](err); ok {
		return coded.code
	}
	switch code := status.Code(err); {
	case code != codes.Unknown:
		return code
	case errors.As(err, new(*usageError)):
		return codes.InvalidArgument
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return status.FromContextError(err).Code()
	}
	return codes.Unknown
}

// jsonError marks the error of a command with -o json.
type jsonError struct{ error }

func (e jsonError) Unwrap() error { return e.error }

// wantsJSON reports whether the command line of c has -o json. Parsing stops at the first error, so it also looks at the words.
func wantsJSON(c *cobra.Command, args []string) bool {
	if f := c.Flags().Lookup("output"); f != nil && f.Changed {
		return f.Value.String() == "json"
	}
	for i, word := range args {
		switch word {
		case "--":
			return false
		case "-ojson", "-o=json", "--output=json":
			return true
		case "-o", "--output":
			return i+1 < len(args) && args[i+1] == "json"
		}
	}
	return false
}

// printErrorJSON prints an error as the HTTP API does, in one line.
func printErrorJSON(w io.Writer, err error) {
	enc := json.NewEncoder(escapedJSON{w})
	enc.SetEscapeHTML(false)
	_ = enc.Encode(adminapi.NewErrorBody(codeOf(err), err.Error(), err)) // there is nowhere else to report to
}

// escapedJSON writes JSON without control characters.
type escapedJSON struct{ io.Writer }

func (w escapedJSON) Write(text []byte) (int, error) {
	_, err := fmt.Fprint(w.Writer, format.EscapeJSON(string(text)))
	return len(text), err
}
