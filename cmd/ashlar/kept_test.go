package main

import (
	"bufio"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/kept"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// TestKeptClusters: this release opens the clusters that earlier ones wrote, finds everything in them again, finishes the upgrade, and finds it
// once more. scripts/kept.sh has written them.
func TestKeptClusters(t *testing.T) {
	files, err := filepath.Glob("testdata/level-*.tar.gz")
	if err != nil || len(files) == 0 {
		t.Fatal("there are none: ", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".tar.gz"), func(t *testing.T) {
			dir := t.TempDir()
			if err := kept.Unpack(file, dir); err != nil {
				t.Fatal(err)
			}
			want, err := os.ReadFile(filepath.Join(dir, "kept.json"))
			if err != nil {
				t.Fatal(err)
			}
			for i := range 3 {
				out, err := program(t.Context(), "fsck", filepath.Join(dir, "chunkserver-"+string(rune('1'+i)))).CombinedOutput()
				if err != nil {
					t.Errorf("%v: %s", err, out)
				}
			}
			keptRun(t, dir, string(want))
		})
	}
}

// keptRun runs the cluster in dir, looks at it before and after the end of the upgrade.
func keptRun(t *testing.T, dir, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	args := devAt(t, dir)
	meta, portal := args[slices.Index(args, "--meta")+1], args[slices.Index(args, "--portal")+1]
	dev := program(ctx, args...)
	stdout, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	dev.Stderr = os.Stderr
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = dev.Process.Signal(syscall.SIGTERM)
		if err := dev.Wait(); err != nil {
			t.Error(err)
		}
	}()
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil || !strings.HasPrefix(line, "ready ") {
		t.Fatalf("%q, %v", line, err)
	}
	client, err := metaclient.Dial([]string{meta}, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c := kept.Cluster{Admin: client.Admin(), Portal: portal}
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
	look("before the upgrade is finished", level.First)
	await(t, "all daemons are heard of", func() bool {
		s, err := c.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
		return err == nil && len(s.GetObstacles()) == 0
	})
	volumes, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first := &metav1.CreateSnapshotRequest{Name: "first"} // it finishes the upgrade
	for _, v := range volumes.GetVolumes() {
		first.Volumes = append(first.Volumes, v.GetName())
	}
	if _, err := c.Admin.CreateSnapshot(ctx, first); err != nil {
		t.Fatal(err)
	}
	look("after that", level.Newest)
	for _, v := range volumes.GetVolumes() {
		s, err := c.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: v.GetName(), Name: first.GetName()})
		if err != nil || v.GetAllocated() > 0 && s.GetSpace() != nil && s.GetSpace().GetUsed() == 0 {
			t.Errorf("%v, %v", s, err)
		}
	}
}
