package metaserver_test

import (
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
