package metaserver_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestLimit: a limit is stored, exported, shared and shown, and follows its volume through a rename, the trash and a failover.
func TestLimit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		c := oneDisk(t)
		admin := c.Admin
		id := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t).GetId()
		want := &metav1.VolumeLimit{Iops: 5000, BurstMs: 1000, Weight: 100}
		has := func(when string, got *metav1.VolumeLimit) {
			t.Helper()
			if !proto.Equal(got, want) {
				t.Fatalf("%s: %v, want %v", when, got, want)
			}
		}
		once := metadata.AppendToOutgoingContext(ctx, "ashlar-request", "limit-1")
		first := &metav1.LimitVolumeRequest{Name: "v", Iops: new(uint64(5000))}
		has("set", must(admin.LimitVolume(once, first))(t).GetLimit())
		want.Iops, want.Weight = 700, 200
		has("changed", must(admin.LimitVolume(ctx, &metav1.LimitVolumeRequest{Name: "v", Iops: new(uint64(700)), Weight: new(uint32(200))}))(t).GetLimit())
		has("a late retry", must(admin.LimitVolume(once, first))(t).GetLimit())

		must(admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: "v", NewName: "w"}))(t)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "w"}))(t)
		_, err := admin.LimitVolume(ctx, &metav1.LimitVolumeRequest{Name: "w", Iops: new(uint64(100))})
		wantCode(t, err, codes.NotFound, "there is no volume")
		c.restart()
		has("undeleted", must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "w"}))(t).GetLimit())

		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: raiseIQN}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: raiseIQN, Volume: "w"}))(t)
		node := c.Client.Node()
		report := &metav1.ShareLimitsRequest{Gateway: 1, SpanMs: 1000, Volumes: []*metav1.LimitUsage{
			{Volume: id, LimitedMs: 500, Commands: &metav1.BucketUsage{Share: 1, Used: 700}},
		}}
		_, err = node.ShareLimits(ctx, report)
		wantCode(t, err, codes.NotFound, "not registered")
		report.Gateway = must(node.RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Level: known, Name: "g"}))(t).GetId()
		watch, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		exports := must(node.WatchExports(watch, &metav1.WatchExportsRequest{Gateway: report.GetGateway(), Level: known}))(t)
		var exported []*metav1.Volume
		for len(exported) == 0 {
			exported = must(exports.Recv())(t).GetVolumes()
		}
		has("exported", exported[0].GetLimit())
		eventually(t, "the statistics have the time at the limit", func() bool {
			if r := must(node.ShareLimits(ctx, report))(t); r.GetShares()[0].GetCommands().GetShare() != 1 {
				t.Fatal(r)
			}
			row := must(admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{Volume: "w"}))(t).GetVolumes()[0]
			has("statistics", row.GetLimit())
			return row.GetFigures().GetLimited() == 0.5 && must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "w"}))(t).GetLimited() == 0.5
		})

		must(node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: report.GetGateway(), Leaving: true}))(t)
		want = nil
		has("removed", must(admin.LimitVolume(ctx, &metav1.LimitVolumeRequest{Name: "w", Iops: new(uint64(0)), Weight: new(uint32(0))}))(t).GetLimit())
		if r := must(node.ShareLimits(ctx, report))(t); len(r.GetShares()) != 0 {
			t.Errorf("shares without a limit: %v", r)
		}
	})
}
