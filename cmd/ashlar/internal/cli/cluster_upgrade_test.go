package cli

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// upgradeFake is a metaserver in the middle of an upgrade.
type upgradeFake struct {
	metav1.UnimplementedAdminServer
}

func (upgradeFake) UpgradeStatus(context.Context, *metav1.UpgradeStatusRequest) (*metav1.UpgradeStatusReply, error) {
	return &metav1.UpgradeStatusReply{
		Level: 1, Newest: 2, Obstacles: []string{"Chunkserver 3 (c:1) has an older release."}, Next: "Restart it.",
		Daemons: []*metav1.UpgradeDaemon{
			{Kind: "metaserver", Name: "m", Address: "m:1", Version: "2", Level: 2, Up: true}, {Kind: "chunkserver", Name: "3", Address: "c:1"},
		},
	}, nil
}

func (upgradeFake) FinishUpgrade(context.Context, *metav1.FinishUpgradeRequest) (*metav1.UpgradeStatusReply, error) {
	return &metav1.UpgradeStatusReply{Level: 2, Newest: 2, Next: "Nothing."}, nil
}

func TestUpgradeCommands(t *testing.T) {
	meta := metatest.Serve(t, upgradeFake{})
	out, _, err := run(t, meta, "cluster", "upgrade", "status")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Join(strings.Fields(out), " ")
	for _, want := range []string{
		"Cluster: level 1", "Release: level 2", "In the way: Chunkserver 3 (c:1) has an older release.", "Next: Restart it.",
		"metaserver m m:1 up 2 2", "chunkserver 3 c:1 down - -",
	} {
		if !strings.Contains(lines, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	out, _, err = run(t, meta, "cluster", "upgrade", "finish", "-o", "json")
	var o upgradeOut
	if err != nil || json.Unmarshal([]byte(out), &o) != nil || !o.Finished || o.Level != 2 || !strings.Contains(out, `"obstacles": []`) {
		t.Errorf("%v: %s", err, out)
	}
}

// rollingFake is a metaserver whose upgrade goes through a list of replies. A nil one is a failover.
type rollingFake struct {
	metav1.UnimplementedAdminServer
	plan    *metav1.UpgradePlan
	replies []*metav1.UpgradeProgress
	polls   atomic.Int32
	started atomic.Pointer[metav1.StartUpgradeRequest]
}

func (f *rollingFake) PlanUpgrade(context.Context, *metav1.PlanUpgradeRequest) (*metav1.UpgradePlan, error) {
	return f.plan, nil
}

func (f *rollingFake) StartUpgrade(_ context.Context, q *metav1.StartUpgradeRequest) (*metav1.UpgradeProgress, error) {
	f.started.Store(q)
	return &metav1.UpgradeProgress{State: "running", Version: "2"}, nil
}

func (f *rollingFake) UpgradeStatus(context.Context, *metav1.UpgradeStatusRequest) (*metav1.UpgradeStatusReply, error) {
	p := f.replies[min(int(f.polls.Add(1)), len(f.replies))-1]
	if p == nil {
		return nil, status.Error(codes.Unavailable, "restarting")
	}
	return &metav1.UpgradeStatusReply{Progress: p, Next: "Finish it."}, nil
}

func TestUpgradeStart(t *testing.T) {
	plan := &metav1.UpgradePlan{Version: "2", Machines: []*metav1.UpgradeMachine{{Name: "m1", State: "pending", Running: "1", Installed: "2"}}}
	running := &metav1.UpgradeProgress{State: "running", Step: "Machine m1: restarting etcd."}
	done := &metav1.UpgradeProgress{State: "done", Version: "2", Machines: []*metav1.UpgradeMachine{{Name: "m1", State: "done"}}}
	type replies = []*metav1.UpgradeProgress
	for _, c := range []struct {
		args       string
		plan       *metav1.UpgradePlan
		replies    replies
		out, notes string
		err        string
		noStart    bool
	}{
		{plan: plan, replies: replies{running, nil, done}, out: "m1 pending 1 2 - Upgrade: to 2: done Next: Finish it.", notes: "restarting etcd.\nMachine m1 is done (1 of 1)."},
		{args: "-o json", plan: plan, replies: replies{done}, out: `{ "state": "done",`},
		{args: "--wait=false", plan: plan, out: "Upgrade: to 2: running"},
		{args: "--dry-run -o json", plan: plan, out: `"obstacles": [],`, noStart: true},
		{plan: &metav1.UpgradePlan{Obstacles: []string{"All by hand."}}, err: "All by hand.", noStart: true},
		{args: "--machine-timeout -1s", plan: plan, err: "at least 5s", noStart: true},
		{plan: plan, replies: replies{{State: "stopped", Problem: "It failed.", Remedy: "Fix it."}}, err: "has stopped. It failed.\nFix it."},
		{plan: plan, replies: replies{{State: "running", StartedUnixMs: 1}}, err: "was replaced"},
		{args: "--timeout 3s", plan: plan, replies: replies{running}, err: "continues in the background"},
	} {
		t.Run(c.args+c.err, func(t *testing.T) {
			t.Parallel()
			f := &rollingFake{plan: c.plan, replies: c.replies}
			out, notes, err := run(t, metatest.Serve(t, f), strings.Fields("cluster upgrade start "+c.args)...)
			if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("the error is %v", err)
			}
			if !strings.Contains(strings.Join(strings.Fields(out), " "), c.out) || !strings.Contains(notes, c.notes) ||
				strings.Contains(c.args, "json") && !json.Valid([]byte(out)) {
				t.Errorf("the output is\n%s%s", notes, out)
			}
			if q := f.started.Load(); (q == nil) != c.noStart || q != nil && q.GetVersion() != "2" {
				t.Errorf("the request is %v", q)
			}
		})
	}
}
