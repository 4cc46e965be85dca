package e2e

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// MiB is a mebibyte in bytes.
const MiB = 1 << 20

// HostName is the initiator name with which a Volume logs in.
const HostName = "iqn.2026-12.dev.ashlar.test:host"

// Volume is a volume with a copy of its bytes.
type Volume struct {
	T *testing.T
	Unit
	Session *initiator.Session
	Want    []byte
}

// Bind gives a volume a target, and logs in to it. want are its bytes.
func Bind(t *testing.T, cl *cluster.Cluster, volume string, want []byte) *Volume {
	t.Helper()
	v := &Volume{T: t, Unit: Unit{Portal: cl.Portals[0], Target: "iqn.2026-12.dev.ashlar.test:" + volume, Volume: volume, Cluster: cl}, Want: slices.Clone(want)}
	v.Run("target create " + v.Target)
	v.Run("target map " + v.Target + " --lun 0 --volume VOL")
	v.Run("target allow " + v.Target + " --initiator *")
	v.Login()
	t.Cleanup(func() { v.Session.Close() })
	return v
}

// Login opens the session.
func (v *Volume) Login() {
	v.T.Helper()
	var err error
	v.Session, _, err = Login(v.T, v.Portal, v.Target, HostName, 0)
	Must(v.T, err)
}

// Unmap unmaps n bytes at an offset.
func (v *Volume) Unmap(at, n int) {
	v.T.Helper()
	clear(v.Want[at : at+n])
	Must(v.T, Retry(func() error { return v.Session.Unmap(v.T.Context(), uint64(at/512), uint32(n/512)) }))
}

// Verify reads the volume, and compares it with its bytes.
func (v *Volume) Verify(when string) {
	v.T.Helper()
	for at := 0; at < len(v.Want); at += MiB {
		got := make([]byte, min(MiB, len(v.Want)-at))
		Must(v.T, Retry(func() error { return v.Session.Read(v.T.Context(), uint64(at/512), 512, got) }))
		if !bytes.Equal(got, v.Want[at:at+len(got)]) {
			v.T.Fatalf("%s: volume %s has other bytes in MiB %d", when, v.Volume, at/MiB)
		}
	}
}

// Run runs an administrator's command, in which VOL stands for the volume's name.
func (v *Volume) Run(line string) string {
	v.T.Helper()
	return Admin(v.T, v.Cluster, strings.Fields(strings.ReplaceAll(line, "VOL", v.Volume))...)
}

// Write writes n random bytes at an offset.
func (v *Volume) Write(at, n int) {
	v.T.Helper()
	_, _ = rand.Read(v.Want[at : at+n])
	Must(v.T, Retry(func() error { return v.Session.Write(v.T.Context(), uint64(at/512), 512, v.Want[at:at+n]) }))
}

// Snapshot takes a snapshot and returns its bytes.
func (v *Volume) Snapshot(name string) []byte {
	v.Run("volume snapshot create VOL --name " + name)
	return slices.Clone(v.Want)
}

// CheckExport compares a snapshot with its bytes, in a file and in a stream. It returns the disk space of the file.
func (v *Volume) CheckExport(name string, want []byte) int64 {
	v.T.Helper()
	file := filepath.Join(v.T.TempDir(), "disk.raw")
	v.Run("volume export VOL@" + name + " " + file)
	got, err := os.ReadFile(file)
	Must(v.T, err)
	if !bytes.Equal(got, want) || v.Run("volume export VOL@"+name+" -") != string(want) {
		v.T.Errorf("snapshot %s has other bytes", name)
	}
	var info syscall.Stat_t
	Must(v.T, syscall.Stat(file, &info))
	return info.Blocks * 512
}
