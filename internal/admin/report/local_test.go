package report

import (
	"context"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// vanishing is a metaserver that responds only to the first call of a report.
type vanishing struct{ grpc.ClientConnInterface }

func (vanishing) Invoke(_ context.Context, method string, _, _ any, _ ...grpc.CallOption) error {
	if method == metav1.Admin_CollectFiles_FullMethodName {
		return nil
	}
	return status.Error(codes.Unavailable, "gone")
}

// TestLocalFilesWithoutTheCluster: a report has this machine's files if the machine has no credentials, and if the last
// metaserver fails while it is collected.
func TestLocalFilesWithoutTheCluster(t *testing.T) {
	for name, o := range map[string]Options{
		"no credentials": {NoCredentials: errors.New("no certificate")},
		"failure":        {Admin: metav1.NewAdminClient(vanishing{}), Trust: metav1.NewTrustClient(vanishing{})},
	} {
		asked := 0
		o.LocalName = "m4"
		o.Local = func(string) (*metav1.DaemonFiles, error) { asked++; return &metav1.DaemonFiles{}, nil }
		if summary, err := Write(t.Context(), io.Discard, o); err != nil || asked != 1 || len(summary.Missing) == 0 {
			t.Errorf("%s: asked %d times: %+v, %v", name, asked, summary, err)
		}
	}
}
