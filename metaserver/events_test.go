package metaserver_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// TestChannelsAreRestored: a backup has the channels with their secrets, and no events. The restore is an event.
func TestChannelsAreRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := lossy(t)
		admin := c.Admin
		ctx := t.Context()
		const destination = "http://127.0.0.1:8080"
		receiver := &http.Server{Handler: http.NotFoundHandler(), ReadHeaderTimeout: time.Minute}
		go receiver.Serve(must(network.Listen("127.0.0.1:8080"))(t)) //nolint:errcheck // Close ends it
		defer receiver.Close()
		url := destination + "/hush"
		must(admin.AddChannel(ctx, &metav1.AddChannelRequest{Severity: "critical", Webhook: &metav1.WebhookSettings{UrlSecret: url}}))(t)
		_, err := admin.ListEvents(ctx, &metav1.ListEventsRequest{Kinds: []string{"alarms"}})
		wantCode(t, err, codes.InvalidArgument, "not a kind of event")
		page := must(admin.ListEvents(ctx, &metav1.ListEventsRequest{Kinds: []string{"daemon"}, Limit: 1}))(t)
		rest := must(admin.ListEvents(ctx, &metav1.ListEventsRequest{Kinds: []string{"daemon"}, Before: page.GetNext()}))(t)
		if len(page.GetEvents()) != 1 || len(rest.GetEvents()) != 1 || rest.GetNext() != 0 || rest.GetEvents()[0].GetText() != "Chunkserver 1 started, version 0.0.0-test." {
			t.Errorf("the starts of a chunkserver and a gateway: %v, then %v", page, rest)
		}
		file, _ := save(t, admin)
		for _, e := range must(dial(t, c.meta.Address).Trust().ListAudit(ctx, &metav1.ListAuditRequest{}))(t).GetEntries() {
			if strings.Contains(e.GetRequest(), "hush") {
				t.Errorf("the audit log has %s", e.GetRequest())
			}
		}

		loseEtcd(c.Etcd)
		eventually(t, "the restore", func() bool { _, err := restore(ctx, admin, file, false); return err == nil })
		eventually(t, "the metaserver is active", c.meta.Active)
		if all := must(admin.ListChannels(ctx, &metav1.ListChannelsRequest{}))(t).GetChannels(); len(all) != 1 || all[0].GetDestination() != destination {
			t.Errorf("channels %v", all)
		}
		if r := must(admin.TestChannel(ctx, &metav1.TestChannelRequest{Name: "webhook"}))(t); !strings.Contains(r.GetError(), "404") {
			t.Errorf("the test has not reached the receiver: %v", r)
		}
		all := must(admin.ListEvents(ctx, &metav1.ListEventsRequest{Kinds: []string{"daemon", "restore"}}))(t).GetEvents()
		if len(all) == 0 || slices.ContainsFunc(all, func(e *metav1.ClusterEvent) bool { return e.GetKind() != "restore" }) {
			t.Errorf("events %v", all)
		}
	})
}
