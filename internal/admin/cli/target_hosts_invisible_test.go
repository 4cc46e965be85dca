package cli

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// storedTarget is a target that no request can make any more.
type storedTarget struct {
	metav1.AdminClient
	initiator string
}

func (s storedTarget) ShowTarget(context.Context, *metav1.ShowTargetRequest, ...grpc.CallOption) (*metav1.Target, error) {
	return &metav1.Target{Initiators: []*metav1.Initiator{{Name: s.initiator}}}, nil
}

// TestStoredInvisibleName: such an entry can be named as it is stored, and as it is displayed.
func TestStoredInvisibleName(t *testing.T) {
	const stored, displayed = "iqn.1998-01.com.vmware:z\u200bw", `iqn.1998-01.com.vmware:z\u200bw`
	inv := &invocation{}
	inv.Admin = storedTarget{initiator: stored}
	got, err := inv.invisibleNames(t.Context(), "esx", []string{stored, displayed, "other"})
	if err != nil || len(got) != 2 || got[stored] != stored || got[displayed] != stored {
		t.Errorf("%q, %v", got, err)
	}
}
