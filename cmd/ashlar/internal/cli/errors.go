package cli

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// callError is an error of the cluster with its remedy, in the words of the metaserver.
type callError struct {
	Text  string
	Cause error
}

func (e *callError) Error() string { return e.Text }
func (e *callError) Unwrap() error { return e.Cause }

// ExitError is an error with an exit status of its own. Without Err nothing more is printed.
type ExitError struct {
	Status int
	Err    error
}

func (e *ExitError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return e.Err.Error()
}

func (e *ExitError) Unwrap() error { return e.Err }

// explainError turns the error of a call into a text for the administrator.
func explainError(err error, meta string) error {
	var known *callError
	if err == nil || errors.As(err, &known) {
		return err
	}
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	switch st.Code() {
	case codes.DeadlineExceeded, codes.Unavailable:
		if len(st.Details()) > 0 { // a standby answered, so the address is right
			return &callError{st.Message(), err}
		}
		return &callError{fmt.Sprintf("%s\nAre the metaservers at %s the right ones and running? See --meta and %s.", st.Message(), meta, MetaEnv), err}
	case codes.Canceled:
		return &callError{"interrupted", err}
	case codes.Unimplemented:
		return &callError{"the metaserver does not know this command: it runs an older version, upgrade it", err}
	case codes.Internal, codes.DataLoss:
		return &callError{"the metaserver and this program do not understand each other: see whether both have the same version. It said: " + st.Message(), err}
	}
	return &callError{st.Message(), err}
}
