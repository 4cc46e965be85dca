package machine

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// endlessCatchUp is a cluster whose catch-up never ends. Package scenario has the tests with a real one.
type endlessCatchUp struct{ metav1.TrustClient }

func (endlessCatchUp) CheckReboot(context.Context, *metav1.CheckRebootRequest, ...grpc.CallOption) (*metav1.CheckRebootReply, error) {
	return &metav1.CheckRebootReply{CatchUp: "A replica is catching up."}, nil
}

func TestRebootWaitIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last string
		began := time.Now()
		AwaitCatchUp(t.Context(), endlessCatchUp{}, func(text string) { last = text })
		if took := time.Since(began); took != 10*time.Minute || !strings.Contains(last, "the catch-up has not ended") {
			t.Errorf("the wait ends after %v with %q", took, last)
		}
	})
}
