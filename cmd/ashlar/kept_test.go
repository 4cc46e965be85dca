package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/dev"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/kept"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// TestKeptClusters: this release opens the clusters that earlier ones wrote, for which "ashlar dev" takes the offline step. It finds
// everything in them again, finishes the upgrade, and finds it once more. scripts/kept.sh has written them:
// level-1 with 8d75519, level-4 with 95d1281, level-6 with d12c12e8, level-7 with 401a3d5d, level-8 with a51288fb.
func TestKeptClusters(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		archive, suffix string
		run             func(t *testing.T, dir, want string)
	}{
		{"level-1", "", keptFirst},
		{"level-4", "", keptClosed},
		{"level-4", "-backup", keptBackup},
		{"level-6", "", keptClosed},
		{"level-6", "-backup", keptBackup},
		{"level-6", "-before-moves", keptBeforeMoves},
		{"level-7", "", keptUpgraded},
		{"level-7", "-backup", keptBackup},
		{"level-7", "-descriptions", keptDescriptions},
		{"level-8", "", keptUpgraded},
		{"level-8", "-unencrypted", keptUnencrypted},
		{"level-8", "-backup", keptBackup},
		{"level-8", "-descriptions", keptDescriptions},
	} {
		t.Run(c.archive+c.suffix, func(t *testing.T) {
			t.Parallel()
			dir, want := unpackKept(t, c.archive)
			c.run(t, dir, want)
		})
	}
}

// unpackKept unpacks a cluster and runs fsck on it. It returns the directory and the stored description.
func unpackKept(t *testing.T, name string) (dir, want string) {
	t.Helper()
	dir = t.TempDir()
	if err := kept.Unpack(filepath.Join("testdata", name+".tar.gz"), dir); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "kept.json"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		out, err := program(t.Context(), "fsck", filepath.Join(dir, "chunkserver-"+string(rune('1'+i)))).CombinedOutput()
		if err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
	return dir, string(text)
}

// startKept runs the cluster in dir until the test ends. It calls starting, which may be nil, before it waits for the cluster to serve.
func startKept(ctx context.Context, t *testing.T, dir string, starting func(kept.Closed)) kept.Closed {
	t.Helper()
	args := devAt(t, dir)
	c := kept.Closed{Dir: dir, Meta: args[slices.Index(args, "--meta")+1], Command: program}
	c.Portal = args[slices.Index(args, "--portal")+1]
	dev := program(context.WithoutCancel(ctx), args...)
	stdout, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	dev.Stderr = os.Stderr
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { _ = dev.Process.Signal(syscall.SIGTERM) })
	t.Cleanup(func() {
		stuck := time.AfterFunc(time.Minute, func() { _ = dev.Process.Kill() })
		defer stuck.Stop()
		if err := dev.Wait(); err != nil {
			t.Error(err)
		}
	})
	if starting != nil {
		starting(c)
	}
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil || !strings.HasPrefix(line, "ready ") {
		t.Fatalf("%q, %v", line, err)
	}
	await(t, "an old certificate is renewed", func() bool {
		id, err := trust.Open(filepath.Join(dir, "identity"), trust.Metaserver, nil)
		return err == nil && (!id.Certified() || time.Until(id.Expires()) > trust.Life/2)
	})
	client, err := kept.Dial(dir, c.Meta)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	c.Admin, c.Trust = client.Admin(), client.Trust()
	return c
}

// keptTimeout bounds the test of one cluster.
const keptTimeout = 3 * time.Minute

// attachments matches the attachments of a volume in a description. They expire with a restore, and hosts get new ones.
var attachments = regexp.MustCompile(`"initiators": (null|\[[^]]*has id[^]]*\])`)

// checkClosed compares the metadata, the data and the credentials of a closed cluster.
func checkClosed(ctx context.Context, t *testing.T, c kept.Closed, want string, restored bool) {
	t.Helper()
	got, err := c.Describe(ctx)
	if restored {
		got, want = attachments.ReplaceAllString(got, ""), attachments.ReplaceAllString(want, "")
	}
	if err != nil || got+"\n" != want {
		t.Errorf("%v\n%s\nwant\n%s", err, got, want)
	}
	if err := errors.Join(c.Check(ctx), c.CheckTrash(ctx)); err != nil {
		t.Error(err)
	}
}

// keptClosed opens the closed cluster. Its schedule continues.
func keptClosed(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := startKept(ctx, t, dir, nil)
	if err := c.AwaitSchedule(ctx); err != nil {
		t.Error(err)
	}
	checkClosed(ctx, t, c, want, false)
}

// keptUpgraded checks a closed cluster that was written at level 7 or later, before and after the end of the upgrade.
func keptUpgraded(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := startKept(ctx, t, dir, nil)
	s, err := c.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
	if err != nil || s.GetLevel() != uint32(level.Oldest) {
		t.Fatalf("%v, %v, want level %d", s, err, level.Oldest)
	}
	if err := errors.Join(c.AwaitSchedule(ctx), c.Check(ctx), c.CheckLateVolume(ctx)); err != nil {
		t.Error(err)
	}
	if encrypts(ctx, c) {
		t.Error("encrypt-data is on before the end of the upgrade")
	}
	finishUpgrade(ctx, t, c)
	await(t, "encrypt-data is on", func() bool { return encrypts(ctx, c) })
	checkClosed(ctx, t, c, want, false)
	if err := c.CheckLateVolume(ctx); err != nil {
		t.Error(err)
	}
}

func finishUpgrade(ctx context.Context, t *testing.T, c kept.Closed) {
	t.Helper()
	await(t, "the upgrade is finished", func() bool {
		_, err := c.Admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		return err == nil
	})
}

func encrypts(ctx context.Context, c kept.Closed) bool {
	r, err := c.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{})
	return err == nil && r.GetTrust().GetEncryptData()
}

// keptUnencrypted turns encrypt-data off during the upgrade, whose end leaves it so.
func keptUnencrypted(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := startKept(ctx, t, dir, nil)
	if _, err := c.Run(ctx, "cluster", "set", "encrypt-data", "off"); err != nil {
		t.Fatal(err)
	}
	finishUpgrade(ctx, t, c)
	if err := c.AwaitSchedule(ctx); err != nil {
		t.Error(err)
	}
	checkClosed(ctx, t, c, want, false)
	if out, err := c.Run(ctx, "cluster", "settings", "-o", "json"); err != nil || !strings.Contains(string(out), `"encrypt_data": false`) {
		t.Errorf("%s, %v", out, err)
	}
}

// keptBackup opens the closed cluster without its etcd, and restores its metadata backup.
func keptBackup(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	checkClosed(ctx, t, restoreKept(ctx, t, dir, kept.BackupFile), want, true)
}

// keptBeforeMoves restores metadata that has the moved volumes in their old places. Their copysets have no layouts
// at that level, so they wait for a later backup. They then have their latest data.
func keptBeforeMoves(t *testing.T, dir, _ string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := restoreKept(ctx, t, dir, kept.EarlyBackupFile, kept.BackupFile)
	if err := errors.Join(c.Check(ctx), c.CheckTrash(ctx)); err != nil {
		t.Error(err)
	}
}

// keptDescriptions restores the same metadata at level 7 or later, and no later backup. Only the descriptions in the copysets say where
// the moved volumes are, and that there is a newer volume.
func keptDescriptions(t *testing.T, dir, _ string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := restoreKept(ctx, t, dir, kept.EarlyBackupFile)
	await(t, "the newer volume returns", func() bool {
		r, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
		return err == nil && slices.ContainsFunc(r.GetVolumes(), func(v *metav1.Volume) bool { return v.GetName() == "late" && !v.GetReconciling() })
	})
	if err := errors.Join(c.Check(ctx), c.CheckTrash(ctx), c.CheckLateVolume(ctx)); err != nil {
		t.Error(err)
	}
}

// restoreKept starts a closed cluster without its etcd, and restores a metadata backup in its directory. The later
// backups supply what that one lacks.
func restoreKept(ctx context.Context, t *testing.T, dir, backup string, later ...string) kept.Closed {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(dir, "etcd-1")); err != nil {
		t.Fatal(err)
	}
	c := startKept(ctx, t, dir, func(c kept.Closed) {
		if _, err := c.Run(ctx, "recover", "--yes", "--metadata-file", filepath.Join(dir, backup), "--older"); err != nil {
			t.Fatal(err)
		}
	})
	for _, file := range later {
		await(t, "the cluster takes the later backup", func() bool {
			_, err := c.Run(ctx, "recover", "--yes", "--metadata-file", filepath.Join(dir, file))
			return err == nil
		})
	}
	// "recover" stops waiting if the chunkservers start so slowly that the alarm volume-unreconciled is raised.
	await(t, "all volumes are reconciled", func() bool {
		r, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
		return err == nil && !slices.ContainsFunc(r.GetVolumes(), (*metav1.Volume).GetReconciling)
	})
	if _, err := c.Run(ctx, "volume", "accept", "ledger"); err != nil { // it has a reservation
		t.Error(err)
	}
	return c
}

// keptFirst checks the cluster of the first release before and after the end of the upgrade.
func keptFirst(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	defer cancel()
	c := startKept(ctx, t, dir, nil).Cluster
	look := func(when string, at level.Level) {
		t.Helper()
		s, err := c.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
		if err != nil || s.GetLevel() != uint32(at) {
			t.Fatalf("%s: %v, %v, want level %d", when, s, err, at)
		}
		got, err := c.Describe(ctx)
		if err != nil || got+"\n" != want {
			t.Errorf("%s: %v\n%s\nwant\n%s", when, err, got, want)
		}
		if err := c.Check(ctx); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	look("before the upgrade is finished", level.Oldest)
	await(t, "all daemons are heard of", func() bool {
		s, err := c.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
		return err == nil && len(s.GetObstacles()) == 0
	})
	volumes, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first := &metav1.CreateSnapshotRequest{Name: "first"}
	for _, v := range volumes.GetVolumes() {
		first.Volumes = append(first.Volumes, v.GetName())
	}
	if _, err := c.Admin.CreateSnapshot(ctx, first); err != nil {
		t.Fatal(err)
	}
	look("after that", level.Oldest)
	await(t, "the upgrade is finished", func() bool {
		_, err := c.Admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		return err == nil
	})
	look("after the finish", level.Newest)
	for _, v := range volumes.GetVolumes() {
		s, err := c.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: v.GetName(), Name: first.GetName()})
		if err != nil || v.GetAllocated() > 0 && s.GetSpace() != nil && s.GetSpace().GetUsed() == 0 {
			t.Errorf("%v, %v", s, err)
		}
	}
}

// devAt returns the arguments of a small "ashlar dev" on ports of its own.
func devAt(t *testing.T, dir string) []string {
	t.Helper()
	port, err := freeport.Find(dev.PortSpan + 1)
	if err != nil {
		t.Fatal(err)
	}
	return []string{
		"dev", "--separate", "--dir", dir, "--volume", "demo=64MiB",
		"--meta", fmt.Sprintf("127.0.0.1:%d", port), "--portal", fmt.Sprintf("127.0.0.1:%d", port+dev.PortSpan),
	}
}

// await waits for a condition.
var await = testenv.Poll{Every: 50 * time.Millisecond}.Eventually
