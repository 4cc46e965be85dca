package kept

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// Names in the cluster.
const (
	target   = "iqn.2026-12.com.example:kept"
	alice    = "iqn.2026-12.com.example:alice"
	bob      = "iqn.2026-12.com.example:bob"
	carol    = "iqn.2026-12.com.example:carol"
	mebibyte = 1 << 20
)

// logins are how the hosts prove themselves. Alice is on her way from one secret to another.
var logins = map[string]wire.Login{
	"alice":                 {Initiator: alice, User: "alice", Secret: "alices-secret-2"},
	"alice with old secret": {Initiator: alice, User: "alice", Secret: "alices-secret-1"},
	"bob":                   {Initiator: bob, User: "bob", Secret: "secret-of-bob", MutualSecret: "secret-of-target"},
	"carol":                 {Initiator: carol},
}

// Cluster is a cluster that runs.
type Cluster struct {
	Admin metav1.AdminClient
	// Portal is that of a gateway.
	Portal string
}

// Fill makes volumes, a target and access entries, writes to a volume, and reserves it.
func (c Cluster) Fill(ctx context.Context) error {
	for name, size := range map[string]uint64{"ledger": 48 * mebibyte, "archive": 16 * mebibyte} {
		if _, err := c.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: size}); err != nil {
			return err
		}
	}
	if _, err := c.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: target}); err != nil {
		return err
	}
	for _, l := range []*metav1.MapLUNRequest{{Lun: 0, Volume: "ledger"}, {Lun: 5, Volume: "archive", ReadOnly: true}} {
		l.Iqn = target
		if _, err := c.Admin.MapLUN(ctx, l); err != nil {
			return err
		}
	}
	for _, i := range []*metav1.Initiator{
		{Name: alice, ChapUser: "alice", ChapSecret: "alices-secret-2", ChapOldSecret: "alices-secret-1"},
		{Name: bob, ChapUser: "bob", ChapSecret: "secret-of-bob", MutualUser: "target", MutualSecret: "secret-of-target"},
		{Name: carol},
	} {
		if _, err := c.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: target, Initiator: i, ReplaceCredentials: i.GetChapUser() == ""}); err != nil {
			return err
		}
	}
	return c.use(ctx)
}

// volume has the properties of a volume that no release may change.
type volume struct {
	Name       string   `json:"name"`
	ID         uint64   `json:"id"`
	Size       uint64   `json:"size"`
	NAA        []byte   `json:"naa"`
	Serial     string   `json:"serial"`
	Copysets   []uint64 `json:"copysets"`
	MappedTo   []string `json:"mapped_to"`
	Initiators []string `json:"initiators"` // with their ids
}

// entry has those of a target.
type entry struct {
	IQN        string   `json:"iqn"`
	Initiators []string `json:"initiators"`
}

// Describe returns the properties of volumes and targets that no release may change, as JSON.
func (c Cluster) Describe(ctx context.Context) (string, error) {
	volumes, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return "", err
	}
	targets, err := c.Admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return "", err
	}
	var out struct {
		Volumes []volume `json:"volumes"`
		Targets []entry  `json:"targets"`
	}
	for _, m := range volumes.GetVolumes() {
		v := volume{Name: m.GetName(), ID: m.GetId(), Size: m.GetSize(), NAA: m.GetNaa(), Serial: m.GetSerial(), MappedTo: m.GetMappedTo()}
		for _, r := range m.GetRanges() {
			v.Copysets = append(v.Copysets, r.GetCopysets()...)
		}
		for _, a := range m.GetAttachments() {
			v.Initiators = append(v.Initiators, fmt.Sprintf("%s has id %d", a.GetInitiator(), a.GetInitiatorId()))
		}
		slices.Sort(v.Initiators)
		out.Volumes = append(out.Volumes, v)
	}
	for _, m := range targets.GetTargets() {
		t := entry{IQN: m.GetIqn()}
		for _, i := range m.GetInitiators() {
			t.Initiators = append(t.Initiators, fmt.Sprintf("%s user %q, mutual %q, rotating %v", i.GetName(), i.GetChapUser(), i.GetMutualUser(), i.GetChapRotating()))
		}
		out.Targets = append(out.Targets, t)
	}
	text, err := json.MarshalIndent(&out, "", "  ")
	return string(text), err
}
