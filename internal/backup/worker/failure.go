package worker

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// failureKinds maps errors to kinds. The first match counts, so a repository's verdict precedes the bucket's error that it
// may wrap. Any other error is temporary, also volumeio.ErrFenced: the next claim gets a new grant.
var failureKinds = []struct {
	err  error
	kind metav1.FailureKind
}{
	{repository.ErrWrongKey, metav1.FailureKind_FAILURE_KIND_WRONG_KEY},
	{repository.ErrNoRepository, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{repository.ErrOtherRepository, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{repository.ErrReplacedConfig, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{bucket.ErrNoBucket, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{errPrivateTemp, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{errSystemDisk, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY},
	{repository.ErrGone, metav1.FailureKind_FAILURE_KIND_GONE},
	{volumeio.ErrGone, metav1.FailureKind_FAILURE_KIND_GONE},
	{repository.ErrDamaged, metav1.FailureKind_FAILURE_KIND_DAMAGED},
	{bucket.ErrUnreadable, metav1.FailureKind_FAILURE_KIND_TEMPORARY},
	{repository.ErrLostConfig, metav1.FailureKind_FAILURE_KIND_PERMANENT},
	{repository.ErrNewerFormat, metav1.FailureKind_FAILURE_KIND_PERMANENT},
	{repository.ErrInvalid, metav1.FailureKind_FAILURE_KIND_PERMANENT},
	{volumeio.ErrLost, metav1.FailureKind_FAILURE_KIND_PERMANENT},
	{direct.ErrInvalid, metav1.FailureKind_FAILURE_KIND_PERMANENT},
	{bucket.ErrDenied, metav1.FailureKind_FAILURE_KIND_DENIED},
	{bucket.ErrFull, metav1.FailureKind_FAILURE_KIND_DENIED},
}

// failureOf describes the error of a step.
func failureOf(access *metav1.RepositoryAccess, err error) *metav1.WorkFailure {
	f := &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: messageText(redact(access, err.Error()))}
	for _, k := range failureKinds {
		if errors.Is(err, k.err) {
			f.Kind = k.kind
			break
		}
	}
	f.Full = errors.Is(err, bucket.ErrFull)
	if dir := access.GetUrl(); filepath.IsAbs(dir) && errors.Is(err, bucket.ErrDenied) {
		f.Text += ". " + messageText(directoryRemedy(dir))
	}
	return f
}

// secretMin is the length from which a secret is removed from texts. A shorter one could be any word.
const secretMin = 8

// redact removes the secrets of a repository, in case a server or a library has repeated one.
func redact(access *metav1.RepositoryAccess, text string) string {
	secrets := []string{access.GetAccessKeySecret()}
	if proxy, err := url.Parse(access.GetProxySecret()); err == nil {
		password, _ := proxy.User.Password()
		secrets = append(secrets, password)
	}
	for _, secret := range secrets {
		if len(secret) >= secretMin {
			text = strings.ReplaceAll(text, secret, "(secret)")
		}
	}
	return text
}

// directoryRemedy says how to let this process write to a directory.
func directoryRemedy(dir string) string {
	name := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	remedy := fmt.Sprintf("The worker runs as the user %s (id %d). Mount the file system writable, and give that user the directory: install -d -o %[1]s %[3]q "+
		"(for NFS, on the server and by id)", name, os.Geteuid(), dir)
	switch {
	case os.Getenv("INVOCATION_ID") == "" || isBelow(dir, "/srv", "/mnt"): // systemd sets the variable
		return remedy
	case isBelow(dir, "/home", "/root", "/run/user"):
		return "The systemd service cannot see home directories: use a directory below /srv or /mnt"
	}
	return remedy + fmt.Sprintf(". The systemd service may write only below /srv and /mnt. To allow this directory, run systemctl edit ashlar, "+
		"add the lines [Service] and ReadWritePaths=%q, and restart the service on one machine at a time", "-"+dir)
}

func isBelow(dir string, parents ...string) bool {
	return slices.ContainsFunc(parents, func(p string) bool { return strings.HasPrefix(filepath.Clean(dir)+"/", p+"/") })
}

var errPrivateTemp = errors.New("systemd gives the service its own /tmp and /var/tmp, and deletes them when it stops: use a directory below /srv or /mnt")

// checkPrivateTemp refuses a directory that would disappear with the service (PrivateTmp in systemd.exec(5)).
func checkPrivateTemp(dir string) error {
	if !isBelow(dir, "/tmp", "/var/tmp") {
		return nil
	}
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // without the file there is no systemd
	if hasPrivateTemp(string(mounts)) {
		return fmt.Errorf("%s: %w", dir, errPrivateTemp)
	}
	return nil
}

// hasPrivateTemp examines the content of /proc/PID/mountinfo.
func hasPrivateTemp(mounts string) bool {
	for _, m := range blockdev.ParseMountinfo(mounts) {
		if m.Mountpoint == "/tmp" && strings.Contains(m.Root, "/systemd-private-") {
			return true
		}
	}
	return false
}
