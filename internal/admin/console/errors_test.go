package console

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestSentence(t *testing.T) {
	refusal := func(message string, details ...protoadapt.MessageV1) error {
		st, err := status.New(codes.FailedPrecondition, message).WithDetails(details...)
		check(t, err)
		return st.Err()
	}
	say := func(field action.Field, text string) *metav1.Advice {
		return &metav1.Advice{Field: string(field), Text: text}
	}
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"a local error", errors.New("enter a size."), "Enter a size."},
		{"a call that the metaserver lacks", status.Error(codes.Unimplemented, "x"), "This is not available, because the active metaserver runs an older release."},
		{"no detail, as from 0.3.0", refusal("in use: pass --attached"), "In use: pass --attached."},
		{"any wording", refusal("in use: use -a now", say(action.RollbackAttached, "use -a")), "In use: choose “Hosts may stay logged in” now."},
		{
			"two fields", refusal("use -k, or use -d", say(action.KeepSnapshots, "use -k"), say(action.DeleteSnapshots, "use -d")),
			"Keep more snapshots, or type the volume name in the form.",
		},
		{"a field of a later release", refusal("use --new", say("NewRequest.new", "use --new")), "Use --new."},
		{"no text", refusal("in use", say(action.RollbackAttached, "")), "In use."},
		{"another detail", refusal("a standby", &metav1.NotActive{}), "A standby."},
	} {
		if got := sentence(c.err); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}

	wrapped := fmt.Errorf("pool p: %w", refusal("use -f", say(action.ForceSetPool, "use -f")))
	if got := sentence(wrapped); !strings.HasSuffix(got, "type the pool name in the form.") {
		t.Errorf("a wrapped error: %q", got)
	}
}

func TestAdvisedFieldsExist(t *testing.T) {
	for field := range formAdvice {
		if _, err := protoregistry.GlobalFiles.FindDescriptorByName("ashlar.meta.v1." + protoreflect.FullName(field)); err != nil {
			t.Errorf("%s: %v", field, err)
		}
	}
}

// TestRefusalsOfACluster checks that a real metaserver's refusals are shown without command-line flags.
func TestRefusalsOfACluster(t *testing.T) {
	testenv.Slow(t)
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		ctx := t.Context()
		refused := func(err error, want string) {
			t.Helper()
			if err == nil {
				t.Fatalf("the call succeeded, want %q", want)
			}
			if got := sentence(err); !strings.HasSuffix(got, want) {
				t.Errorf("%q does not end with %q", got, want)
			}
		}

		c.CreateVolume("db", 1<<20)
		_, err := c.Attach("db").WriteAt(make([]byte, 4096), 0) // logs in
		check(t, err)
		_, err = c.Admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{"db"}, Name: "s"})
		check(t, err)
		_, err = c.Admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{Name: "db", Snapshot: "s"})
		refused(err, "and choose “Hosts may stay logged in”.")

		_, err = c.Admin.SetPool(ctx, &metav1.SetPoolRequest{Name: "default", Replicas: proto.Uint32(1)})
		refused(err, "To confirm, type the pool name in the form.")

		_, err = c.Admin.ShutdownCluster(ctx, &metav1.ShutdownClusterRequest{})
		refused(err, "or choose “Shut down although hosts may be logged in”.")

		_, err = c.Admin.SetMaintenance(ctx, &metav1.SetMaintenanceRequest{Name: c.Machines[0].Name, On: true})
		refused(err, "or choose “Start the maintenance anyway”.")

		user := &metav1.CreateUserRequest{Name: "anna", Role: "viewer"}
		_, err = c.Client.Trust().CreateUser(ctx, user)
		check(t, err)
		_, err = c.Client.Trust().CreateUser(ctx, user)
		refused(err, "choose “New token” in the user's row.")

		_, err = c.Admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: []string{"db"}, EverySeconds: 60, Keep: "10"})
		check(t, err)
		c.Await("the schedule has taken three snapshots", 5*time.Minute, func() error {
			r, err := c.Admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{Volume: "db"})
			if err == nil && len(r.GetSnapshots()) < 4 {
				err = errors.New("too few snapshots")
			}
			return err
		})
		_, err = c.Admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: []string{"db"}, EverySeconds: 60, Keep: "1"})
		refused(err, "keep more snapshots, or type the volume name in the form.")
	})
}
