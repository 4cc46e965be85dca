package metarpc

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// A change to which etcd never responded must not look like a timeout before the change was sent.
func TestUnknownOutcome(t *testing.T) {
	err := fmt.Errorf("%w: %w", metastore.ErrUnknown, context.DeadlineExceeded)
	got := status.Convert(new(Server).toStatus(nil, metav1.Admin_CreateTarget_FullMethodName, err))
	if got.Code() != codes.Unavailable || !strings.Contains(got.Message(), "may or may not have been applied") {
		t.Errorf("the caller gets %v", got.Err())
	}
}
