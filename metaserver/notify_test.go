package metaserver_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// notification is the body of a webhook.
type notification struct {
	Text      string
	Incidents []struct{ State, ID, Cause, Severity string }
}

// inbox is a webhook that keeps its messages.
type inbox struct {
	mu       sync.Mutex
	messages []notification
}

func (in *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var n notification
	if err := json.NewDecoder(r.Body).Decode(&n); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.messages = append(in.messages, n)
}

func (in *inbox) received() []notification {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.messages)
}

// addWebhook adds a channel named chat, whose messages go to h.
func addWebhook(t *testing.T, c *testcluster.Cluster, h http.Handler) {
	t.Helper()
	const address = "127.0.0.1:8080"
	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	go server.Serve(must(network.Listen(address))(t)) //nolint:errcheck // Close ends it
	t.Cleanup(func() { _ = server.Close() })
	webhook := &metav1.WebhookSettings{UrlSecret: "http://" + address + "/hush"}
	must(c.Admin.AddChannel(t.Context(), &metav1.AddChannelRequest{Name: "chat", Webhook: webhook}))(t)
}

// awaitMessages waits for a number of messages, and then for any that should not follow.
func (in *inbox) awaitMessages(t *testing.T, c *testcluster.Cluster, count int) []notification {
	t.Helper()
	c.Await("a notification", 5*time.Minute, func() error {
		if got := in.received(); len(got) < count {
			return fmt.Errorf("the webhook has %+v", got)
		}
		return nil
	})
	time.Sleep(2 * time.Minute)
	got := in.received()
	if len(got) != count || len(got[count-1].Incidents) != 1 {
		t.Fatalf("want %d messages with one incident each, got %+v", count, got)
	}
	t.Log(got[count-1].Text)
	return got
}

// TestOneMessageForADeadMachine: the machine of the active metaserver fails, with a disk and a gateway. There is one message
// for that and one for its return, although the metaservers fail over twice.
func TestOneMessageForADeadMachine(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := testcluster.Small()
	cfg.Metaservers = 3
	cfg.Gateways = 2
	testcluster.Test(t, cfg, func(t *testing.T, c *testcluster.Cluster) {
		in := &inbox{}
		addWebhook(t, c, in)
		c.AwaitHealthy(time.Minute)
		dead := c.Active().Machine
		dead.PowerOff()
		first := in.awaitMessages(t, c, 1)[0]
		start := first.Incidents[0]
		if start.State != "started" || start.Cause != "machine-down" || !strings.Contains(first.Text, dead.Name) || !strings.Contains(first.Text, "Remedy: ") {
			t.Errorf("the start: %+v", first)
		}

		active := c.Active()
		active.Kill()
		active.Start()
		in.awaitMessages(t, c, 1)

		dead.PowerOn()
		c.AwaitHealthy(5 * time.Minute)
		if end := in.awaitMessages(t, c, 2)[1].Incidents[0]; end.State != "ended" || end.ID != start.ID {
			t.Errorf("the end %+v does not match the start %+v", end, start)
		}
	})
}

// TestReasonOfARefusal: the test, the list and the alarm show the receiver's reason, without the URL that it echoes.
func TestReasonOfARefusal(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := testcluster.Config{Metaservers: 1} // its alarms give the channel something to send
	testcluster.Test(t, cfg, func(t *testing.T, c *testcluster.Cluster) {
		addWebhook(t, c, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			http.Error(w, `{"message": "The room of `+r.URL.Path+` is archived"}`, http.StatusGone)
		}))
		tested := must(c.Admin.TestChannel(t.Context(), &metav1.TestChannelRequest{Name: "chat"}))(t)
		failing := c.AwaitAlarm("channel-failing", 10*time.Minute)
		listed := must(c.Admin.ListChannels(t.Context(), &metav1.ListChannelsRequest{}))(t)
		for _, text := range []string{tested.GetError(), failing.GetText(), listed.GetChannels()[0].GetLastError()} {
			if !strings.Contains(text, `HTTP status 410 Gone: "The room of [hidden] is archived"`) {
				t.Error(text)
			}
		}
	})
}

// TestOneMessageForTwoDeadMachines: the failure of two machines of three, which stops I/O, is one critical incident.
func TestOneMessageForTwoDeadMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
	t.Parallel()
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		in := &inbox{}
		addWebhook(t, c, in)
		must(c.Admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30}))(t)
		c.AwaitHealthy(time.Minute)
		for _, m := range c.Machines[1:] {
			m.PowerOff()
		}
		first := in.awaitMessages(t, c, 1)[0]
		start := first.Incidents[0]
		if start.Severity != "critical" || start.Cause != "machine-down" || !strings.Contains(first.Text, "Volumes: db") {
			t.Errorf("the start: %+v", first)
		}

		for _, m := range c.Machines[1:] {
			m.PowerOn()
		}
		c.AwaitHealthy(5 * time.Minute)
		if end := in.awaitMessages(t, c, 2)[1].Incidents[0]; end.State != "ended" || end.ID != start.ID {
			t.Errorf("the end %+v does not match the start %+v", end, start)
		}
	})
}
