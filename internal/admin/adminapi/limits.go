package adminapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// requestMax bounds a request, importMax one of WriteImport, and responseMax a response, in bytes.
	requestMax, importMax, responseMax = 64 << 10, 8 << 20, 64 << 20
	// valuesMax bounds the fields and list entries of a request. An empty entry takes 2 bytes on the wire and hundreds
	// when it is decoded. The largest valid request, a WriteImport, counts about 5,200.
	valuesMax = 8192
	// dataMax bounds the volume data of all calls in progress, in bytes. A call holds several copies of its data.
	dataMax = 32 << 20
	// dataWaitMax bounds the wait for a share of dataMax.
	dataWaitMax = 6 * time.Second
	// readMax is the most data that ReadSnapshot returns, in bytes.
	readMax = 4 << 20
	// timeoutMax is the longest timeout that a caller can request.
	timeoutMax = time.Minute
)

// WithTimeout applies the header Connect-Timeout-Ms to the requests of next.
func WithTimeout(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text := r.Header.Get("Connect-Timeout-Ms")
		if text == "" {
			next.ServeHTTP(w, r)
			return
		}
		ms, err := strconv.ParseUint(text, 10, 64)
		if err != nil || len(text) > 10 {
			WriteError(w, status.Error(codes.InvalidArgument, "Connect-Timeout-Ms must be a number of milliseconds with at most 10 digits"))
			return
		}
		deadline := time.Now().Add(min(time.Duration(ms)*time.Millisecond, timeoutMax))
		ctx, cancel := context.WithDeadline(r.Context(), deadline)
		defer cancel()
		if r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(deadline) // otherwise the server's own timeout applies
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// dataOf returns the most volume data that a call can carry in either direction, in bytes.
func dataOf(r *http.Request) int64 {
	switch {
	case r.URL.Path == metav1.Admin_ReadSnapshot_FullMethodName:
		return readMax
	case r.URL.Path != metav1.Admin_WriteImport_FullMethodName:
		return 0
	case r.ContentLength < 0:
		return importMax
	}
	return min(r.ContentLength, importMax)
}

// reserve takes n bytes of the budget for volume data.
func reserve(ctx context.Context, budget *semaphore.Weighted, n int64) error {
	wait, cancel := context.WithTimeout(ctx, dataWaitMax)
	defer cancel()
	switch {
	case budget.Acquire(wait, n) == nil:
		return nil
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	}
	return status.Error(codes.Unavailable, "the console is busy with other imports and exports: try again")
}

// readBody returns the body of a request, within the limit of its method.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	limit := int64(requestMax)
	if r.URL.Path == metav1.Admin_WriteImport_FullMethodName {
		limit = importMax
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, status.Errorf(codes.ResourceExhausted, "requests to this method are limited to %d KiB", limit>>10)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, status.Error(codes.DeadlineExceeded, "the request did not arrive in time")
	case err != nil:
		return nil, status.Errorf(codes.InvalidArgument, "the request is incomplete: %v", err)
	}
	return body, nil
}

// jsonValues returns an upper bound for the values in a JSON text, without decoding it.
func jsonValues(body []byte, _ protoreflect.MessageDescriptor) int {
	return 1 + bytes.Count(body, []byte(",")) + bytes.Count(body, []byte("{")) + bytes.Count(body, []byte("["))
}

// protoValues returns an upper bound for the values in an encoded message, without decoding it. It stops above valuesMax,
// and at malformed input, which the decoder rejects at the same place.
func protoValues(body []byte, message protoreflect.MessageDescriptor) int {
	count := 0
	for ; len(body) > 0 && count <= valuesMax; count++ {
		number, kind, size := protowire.ConsumeField(body)
		if size < 0 {
			break
		}
		if field := message.Fields().ByNumber(number); field != nil && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(body)
			content, _ := protowire.ConsumeBytes(body[tag:])
			switch {
			case field.Message() != nil:
				count += protoValues(content, field.Message())
			case field.IsList() && field.Kind() != protoreflect.StringKind && field.Kind() != protoreflect.BytesKind:
				count += len(content) // packed numbers take at least one byte each
			}
		}
		body = body[size:]
	}
	return count
}
