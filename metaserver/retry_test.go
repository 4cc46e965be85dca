package metaserver_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// call is one call of an administrator.
type call func(context.Context, metav1.AdminClient) error

// ask makes a call of a method of metav1.AdminClient.
func ask[Q, R any](method func(metav1.AdminClient, context.Context, Q, ...grpc.CallOption) (R, error), q Q) call {
	return func(ctx context.Context, a metav1.AdminClient) error {
		_, err := method(a, ctx, q)
		return err
	}
}

// TestRepeatedAfterOthers repeats calls whose answers were lost. What another administrator did under the same name since stays as
// it is, also when the next metaserver gets the repetition.
func TestRepeatedAfterOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, late, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:late", "iqn.2026-11.com.example:host"
		volume := func(name string) call {
			return ask(metav1.AdminClient.CreateVolume, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30})
		}
		remove := func(name string) call {
			return ask(metav1.AdminClient.DeleteVolume, &metav1.DeleteVolumeRequest{Name: name})
		}
		target := func(iqn string) call {
			return ask(metav1.AdminClient.CreateTarget, &metav1.CreateTargetRequest{Iqn: iqn})
		}
		lun := func(volume string) call {
			return ask(metav1.AdminClient.MapLUN, &metav1.MapLUNRequest{Iqn: iqn, Volume: volume, Force: true})
		}
		allow := ask(metav1.AdminClient.AllowInitiator, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}})
		deny := ask(metav1.AdminClient.DenyInitiator, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: host})
		lost := []struct {
			name   string
			first  call
			others []call
		}{
			{"delete a volume", remove("deleted"), []call{volume("deleted")}},
			{"resize a volume", ask(metav1.AdminClient.ResizeVolume, &metav1.ResizeVolumeRequest{Name: "grown", Size: 2 << 30}), []call{remove("grown"), volume("grown")}},
			{"unmap a LUN", ask(metav1.AdminClient.UnmapLUN, &metav1.UnmapLUNRequest{Iqn: iqn}), []call{lun("b")}},
			{"delete a target", ask(metav1.AdminClient.DeleteTarget, &metav1.DeleteTargetRequest{Iqn: late}), []call{target(late)}},
			{"allow an initiator", allow, []call{deny}},
		}
		c := oneDisk(t)
		other := c.Admin
		for i, c := range []call{volume("deleted"), volume("grown"), volume("a"), volume("b"), target(iqn), target(late), lun("a")} {
			if err := c(t.Context(), other); err != nil {
				t.Fatalf("call %d: %v", i, err)
			}
		}
		first := onlyTo(t, c.meta.Address)
		named := func(i int) context.Context {
			return metadata.AppendToOutgoingContext(t.Context(), metaclient.RequestKey, string('a'+rune(i)))
		}
		for i, c := range lost {
			if err := c.first(named(i), first); err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			for _, o := range c.others {
				if err := o(t.Context(), other); err != nil {
					t.Fatalf("another administrator, after %s: %v", c.name, err)
				}
			}
		}
		eventually(t, "all copysets are told", func() bool { return !strings.Contains(records(t), `"pending"`) })
		want := records(t)
		repeat := func(who string, a metav1.AdminClient) {
			for i, c := range lost {
				if err := c.first(named(i), a); err != nil {
					t.Errorf("%s, repeated at %s: %v", c.name, who, err)
				}
				if got := records(t); got != want {
					t.Fatalf("%s, repeated at %s, has changed\n%s\nto\n%s", c.name, who, want, got)
				}
			}
		}
		repeat("the same metaserver", first)
		c.restart()
		repeat("the next metaserver", onlyTo(t, c.meta.Address))
	})
}

// records returns what is stored of volumes that are not being deleted, and of targets.
func records(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, table := range []string{"volume", "target"} {
		r := must(etcdClient(t).Get(t.Context(), prefix+table+"/", clientv3.WithPrefix()))(t)
		for _, kv := range r.Kvs {
			if !strings.Contains(string(kv.Value), `"deleting":true`) {
				fmt.Fprintf(&all, "%s: %s\n", kv.Key, kv.Value)
			}
		}
	}
	return all.String()
}
