package dev

import (
	"cmp"
	"io"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// TestReadyLineNamesTheVolume: each start finds or maps the volume, whatever the user has done with it, and never gives it a second writer
// or the LUN of another volume.
func TestReadyLineNamesTheVolume(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Small())
		ctx, target := t.Context(), targetName("demo")
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		start := func(want string) {
			t.Helper()
			o := &options{volumeName: "demo", volumeSize: 1 << 20, portal: "127.0.0.1:3260"}
			e := &volumeSetup{admin: c.Admin, opts: o, stderr: io.Discard}
			check(nil, cmp.Or(e.volume(ctx), e.target(ctx), e.lun(ctx), e.lun(ctx), e.access(ctx))) // a step may be repeated
			if !strings.HasPrefix(e.path, want) {
				t.Errorf("the ready line has %s, want %s", e.path, want)
			}
		}
		c.CreateVolume("demo", 1<<20)
		start(target + "/0")
		start(target + "/0")

		check(c.Admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: target}))
		check(c.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "demo"}))
		start(target + "/1")

		check(c.Admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: target, Initiator: "*"}))
		c.Attach("demo")
		start(target + "/1")
		check(c.Admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: target, Lun: 1}))
		start("iqn.2026-11.dev.ashlar:v.")
	})
}
