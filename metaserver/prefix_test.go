package metaserver_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestPrefixesDoNotOverlap: no new user or prefix reaches the volumes of a present, expired or removed user unasked.
func TestPrefixesDoNotOverlap(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		try := func(r *metav1.CreateUserRequest) error {
			r.Role = "operator"
			_, err := c.root.Trust().CreateUser(ctx, r)
			return err
		}
		c.create(c.user(&metav1.CreateUserRequest{Name: "team10", Role: "operator", Prefix: "team10", ValidSeconds: 5}), "team10-db")
		time.Sleep(6 * time.Second)
		for _, r := range []*metav1.CreateUserRequest{
			{Name: "u", Prefix: "team1"},
			{Name: "u", Prefix: "team1", Existing: true},
			{Name: "u", Prefix: "t-shop-"},
			{Name: "tenant", Prefix: "t", Replace: true},
		} {
			wantCode(t, try(r), codes.FailedPrecondition, "overlaps with")
		}
		wantCode(t, try(&metav1.CreateUserRequest{Name: "u", Prefix: "t-"}), codes.FailedPrecondition, "add --existing")

		must(c.root.Trust().RemoveUser(ctx, &metav1.RemoveUserRequest{Name: "team10"}))(t)
		wantCode(t, try(&metav1.CreateUserRequest{Name: "u", Prefix: "team1"}), codes.FailedPrecondition, "team10-db")
		must(c.root.Admin().DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "team10-db"}))(t)
		wantCode(t, try(&metav1.CreateUserRequest{Name: "u", Prefix: "team1"}), codes.FailedPrecondition, "team10-db")

		for _, r := range []*metav1.CreateUserRequest{
			{Name: "second", Prefix: "t-", Existing: true},
			{Name: "second", Replace: true},
			{Name: "heir", Prefix: "team1", Existing: true},
			{Name: "heir", Prefix: "team10-", Replace: true},
			{Name: "team1", Prefix: "team1-"},
		} {
			if err := try(r); err != nil {
				t.Errorf("%v: %v", r, err)
			}
		}
		if notes := strings.Join(c.status().GetNotes(), " "); strings.Contains(notes, "overlap") {
			t.Error(notes)
		}
	})
}

// TestOverlapOfEarlierRelease: such users keep working and can be renewed, and the status lists them until one is narrowed.
func TestOverlapOfEarlierRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		wide := c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Prefix: "w-"})
		c.meta.Stop()
		stored := must(etcdClient(t).Get(ctx, prefix+"user/wide"))(t).Kvs[0].Value
		var record map[string]any
		if err := json.Unmarshal(stored[1:], &record); err != nil {
			t.Fatal(err)
		}
		record["prefix"] = "t"
		must(etcdClient(t).Put(ctx, prefix+"user/wide", string(stored[:1])+string(must(json.Marshal(record))(t))))(t)
		c.start()

		listed := func() bool {
			return strings.Contains(strings.Join(c.status().GetNotes(), " "), "tenant (t-) and wide (t)")
		}
		must(wide.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}))(t)
		c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Replace: true})
		must(c.root.Trust().SetQuota(ctx, &metav1.SetQuotaRequest{Name: "tenant", Quota: 1 << 30}))(t)
		_, err := c.root.Trust().CreateUser(ctx, &metav1.CreateUserRequest{Name: "wide", Role: "operator", Replace: true})
		wantCode(t, err, codes.FailedPrecondition, "overlaps with")
		if !listed() {
			t.Errorf("the pair is not listed: %v", c.status().GetNotes())
		}
		c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Prefix: "tw-", Replace: true})
		if listed() {
			t.Error("the pair is still listed")
		}
	})
}
