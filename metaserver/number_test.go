package metaserver_test

import (
	"context"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestNumbers: a gateway gets numbers for a path that another one has, and nothing tells the two that it did. No number is given twice, also
// when nobody got it, or another metaserver takes over.
func TestNumbers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		node := c.Client.Node()
		const iqn, host, fresh = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:host", "iqn.2026-11.com.example:fresh"
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		one, two := c.addGateway().id, c.addGateway().id
		number := func(ctx context.Context, name string) (*metav1.NumberReply, error) {
			return node.Number(ctx, &metav1.NumberRequest{Gateway: two, Volume: v.GetId(), Initiator: name})
		}
		_, err := number(ctx, host)
		wantCode(t, err, codes.FailedPrecondition, "allow it first")
		for _, name := range []string{host, fresh} {
			must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: name}}))(t)
		}
		attached := func() []*metav1.Attachment {
			return must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t).GetAttachments()
		}
		owner := &metav1.AttachRequest{Gateway: one, Volume: v.GetId(), Initiator: host}
		epoch := must(node.Attach(ctx, owner))(t)
		owner.Had = epoch.GetEpoch()
		before := attached()

		const workers, each = 8, 150 // more than one transaction is for
		given := make([][]*metav1.NumberReply, workers)
		ask := func() {
			t.Helper()
			var group errgroup.Group
			for i := range given {
				group.Go(func() error {
					for j := range each {
						name := []string{host, fresh}[j%2]
						lost, cancel := context.WithCancel(ctx)
						go cancel()
						_, _ = number(lost, name)
						r, err := number(ctx, name)
						if err != nil {
							return err
						}
						given[i] = append(given[i], r)
					}
					return nil
				})
			}
			if err := group.Wait(); err != nil {
				t.Fatal(err)
			}
		}
		ask()
		if after := attached(); len(after) != 1 || !proto.Equal(after[0], before[0]) {
			t.Errorf("attached as %v, before numbers were given as %v", after, before)
		}
		if a := must(node.Attach(ctx, owner))(t); a.GetEpoch() != epoch.GetEpoch() {
			t.Errorf("the owner's epoch was %d and is %d", epoch.GetEpoch(), a.GetEpoch())
		}

		c.restart()
		ask()
		seen, ids := map[uint64]bool{}, map[uint64]bool{}
		for _, list := range given {
			for _, r := range list {
				if seen[r.GetEpoch()] {
					t.Fatalf("epoch %d was given twice", r.GetEpoch())
				}
				seen[r.GetEpoch()], ids[r.GetInitiatorId()] = true, true
			}
		}
		first := must(node.Attach(ctx, &metav1.AttachRequest{Gateway: one, Volume: v.GetId(), Initiator: fresh}))(t)
		if len(ids) != 2 || !ids[epoch.GetInitiatorId()] || !ids[first.GetInitiatorId()] || first.GetEpoch() >= layout.EarlyNumbers {
			t.Errorf("numbers were for the initiators %v, which are %d and %d; the first epoch is %d", ids, epoch.GetInitiatorId(), first.GetInitiatorId(), first.GetEpoch())
		}
		for _, a := range attached() {
			if a.GetMoves() != 0 {
				t.Errorf("a path has moved: %v", a)
			}
		}
	})
}
