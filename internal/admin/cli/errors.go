package cli

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// callError is an error from the cluster, with a message for the user that includes the remedy.
type callError struct {
	Text  string
	Cause error
}

func (e *callError) Error() string { return e.Text }
func (e *callError) Unwrap() error { return e.Cause }

// ExitError is an error with a specific exit status. If Err is nil, no message is printed.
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

// explainError converts the error of a call into a message for the administrator.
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
		if errors.As(err, new(*metaclient.UnfinishedError)) {
			return &callError{st.Message() + "\nSee ashlar cluster status for what is slow, and use a longer --timeout.", err}
		}
		if len(st.Details()) > 0 { // a standby responded, so the address is correct
			return &callError{st.Message(), err}
		}
		return &callError{fmt.Sprintf("%s\nAre the metaservers running at %s? See --meta and %s.", st.Message(), meta, MetaEnv), err}
	case codes.Canceled:
		return &callError{"interrupted", err}
	case codes.Unimplemented:
		return &callError{"the metaserver does not support this command: it runs an older version, upgrade it", err}
	case codes.Internal, codes.DataLoss:
		return &callError{"protocol error: check that the metaserver and this program have the same version. Details: " + st.Message(), err}
	}
	return &callError{st.Message(), err}
}

// asCallError converts the error of a context into that of a call, which explainError explains. It keeps other errors.
func asCallError(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.FromContextError(err).Err()
}
