package worker

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

func TestFailureKinds(t *testing.T) {
	for err, want := range map[error]metav1.FailureKind{
		errors.New("timeout"): metav1.FailureKind_FAILURE_KIND_TEMPORARY,
		bucket.ErrFull:        metav1.FailureKind_FAILURE_KIND_DENIED,
		bucket.ErrNoBucket:    metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY,
		volumeio.ErrGone:      metav1.FailureKind_FAILURE_KIND_GONE,
		volumeio.ErrLost:      metav1.FailureKind_FAILURE_KIND_PERMANENT,

		errors.Join(bucket.ErrNotFound, repository.ErrDamaged): metav1.FailureKind_FAILURE_KIND_DAMAGED,
		// A restore must not be given up because ashlar.json is unreadable for a while.
		errors.Join(repository.ErrLostConfig, bucket.ErrUnreadable): metav1.FailureKind_FAILURE_KIND_TEMPORARY,
		// An unmounted share is no reason to call a backup damaged.
		errors.Join(repository.ErrDamaged, bucket.ErrNoBucket): metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY,
	} {
		if f := failureOf(nil, fmt.Errorf("step: %w", err)); f.GetKind() != want || f.GetText() != "step: "+err.Error() {
			t.Errorf("%v: got %v, want %v", err, f, want)
		}
	}
}

func TestFailureTextIsSafeToSend(t *testing.T) {
	access := &metav1.RepositoryAccess{AccessKeySecret: "hunter2-s3", ProxySecret: "http://u:hunter2-proxy@proxy.example.com"}
	f := failureOf(access, errors.New("hunter2-s3 hunter2-proxy \xff"+strings.Repeat("ä", 10*textMax)))
	if _, err := proto.Marshal(f); err != nil || strings.Contains(f.GetText(), "hunter2") || len(f.GetText()) > textMax+8 {
		t.Errorf("%v: %d bytes: %.60s", err, len(f.GetText()), f.GetText())
	}
}

func TestDirectoryRemedy(t *testing.T) {
	t.Setenv("INVOCATION_ID", "1")
	for dir, want := range map[string]string{
		"/mnt/nfs/b": `"/mnt/nfs/b" (for NFS, on the server and by id)`,
		"/mnts/b":    `ReadWritePaths="-/mnts/b", and restart the service on one machine at a time`,
		"/home":      "use a directory below /srv or /mnt",
	} {
		if got := failureOf(&metav1.RepositoryAccess{Url: dir}, bucket.ErrDenied).GetText(); !strings.HasSuffix(got, want) {
			t.Errorf("%s: %s", dir, got)
		}
	}
}

func TestPrivateTemp(t *testing.T) {
	const private = "512 480 8:1 /tmp/systemd-private-6d1f-ashlar.service-Xb1/tmp /tmp rw,relatime shared:290 - ext4 /dev/sda1 rw\n"
	const shared = "31 25 0:27 / /tmp rw,nosuid shared:14 - tmpfs tmpfs rw\n"
	if !hasPrivateTemp(shared+private) || hasPrivateTemp(shared) {
		t.Error("a private /tmp is not told from a shared one")
	}
}
