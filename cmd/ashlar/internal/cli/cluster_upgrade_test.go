package cli

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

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
