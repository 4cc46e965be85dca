// Package disklab runs a test as root in a mount namespace of its own, with loop devices.
package disklab

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Lab is a test in its own mount namespace.
type Lab struct {
	T *testing.T
	// Dir is a temporary directory. It is removed after the namespace has ended, so mounts can stay in it.
	Dir string
}

// Cluster is a cluster id for Register.
var Cluster = bytes.Repeat([]byte{7}, 16)

// New runs the calling test again in its own mount namespace. It returns nil in the outer process.
func New(t *testing.T) *Lab {
	t.Helper()
	const inside = "ASHLAR_TEST_MOUNT_NAMESPACE"
	if dir := os.Getenv(inside); dir != "" {
		return &Lab{T: t, Dir: dir}
	}
	testenv.Need(t, testenv.Root, "/dev/loop-control", "losetup", "mkfs.ext4", "mkfs.xfs")
	t.Parallel()
	c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	c.Env = append(os.Environ(), inside+"="+t.TempDir())
	c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return nil
}

// Must ends the test if there is an error.
func (l *Lab) Must(err error) {
	l.T.Helper()
	if err != nil {
		l.T.Fatal(err)
	}
}

// Sh runs a formatted shell command that must succeed, and returns its output.
func (l *Lab) Sh(format string, args ...any) string {
	l.T.Helper()
	line := fmt.Sprintf(format, args...)
	out, err := exec.CommandContext(l.T.Context(), "sh", "-ec", "PATH=$PATH:/usr/sbin:/sbin; "+line).CombinedOutput()
	if err != nil {
		l.T.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// Loop returns a blank device on the file with a name. It disappears with the process.
func (l *Lab) Loop(name string) string {
	l.T.Helper()
	l.Sh("truncate -s 4G %s/%s.img", l.Dir, name)
	device := strings.TrimSpace(l.Sh("losetup --find --show %s/%s.img", l.Dir, name))
	_, err := unix.Open(device, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	l.Must(err)
	l.Sh("losetup --detach %s", device) // takes effect at the last close
	return device
}

// Says checks that a value contains a text when it is printed.
func (l *Lab) Says(got any, want string) {
	l.T.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		l.T.Errorf("no %q in: %v", want, got)
	}
}

// Register gives a directory the identity of a chunkserver.
func (l *Lab) Register(dir string, cluster []byte, id uint64) {
	le := binary.LittleEndian
	b := append(le.AppendUint32([]byte("ashlarcs"), 1), make([]byte, 4+16)...)
	b = append(le.AppendUint64(append(b, cluster...), id), make([]byte, 12)...)
	l.Must(os.WriteFile(dir+"/CHUNKSERVER", le.AppendUint32(b, layout.CRC(b)), 0o600))
}
