package console

import (
	"net/url"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestShutdown(t *testing.T) {
	testenv.Slow(t)
	f := newFake(t)
	const again = "To start the cluster again"
	f.reply("ShutdownCluster", `machines: "m1" machines: "m2" by_hand: "gateway g" hosts: "iqn.h"`)
	f.see("/shutdown", "do=shutdown&typed=yes&force=yes", "Nothing was changed", "exits on m1, m2", "gateway g", "logged in: iqn.h", again)
	f.called("ShutdownCluster", `check: true force: true`)

	w := visitWith(t, f.c, "", "/shutdown", url.Values{"do": {"shutdown"}, "typed": {"shut down"}})
	f.called("ShutdownCluster", "")
	last := resolve(t, "/", w.Header().Get("Location"))
	f.reply("ClusterStatus", `shutdown { phase: "gateways" pending: "gateway g" by_hand: "gateway g" }`)
	f.see(last, "", "Stopping the gateways", "Stop these yourself now: gateway g", "Cancel the shutdown", again)
	f.see("/", "", "The cluster is shutting down")
	f.reply("ClusterStatus", status.Error(codes.DeadlineExceeded, "no metaserver"))
	f.see(last, "", "expected after the shutdown", again, "!Nothing can be shown")
	f.reply("ClusterStatus", `shutdown { phase: "starting" pending: "m2" }`)
	f.see(last, "", "The cluster is starting Waiting for m2", "Stop waiting")
	f.reply("ClusterStatus", ``)
	f.see(last, "", "The cluster is running", "!to confirm")
	f.called("ShutdownCluster", "none")
	f.see("/shutdown", "do=cancel")
	f.called("ShutdownCluster", `cancel: true`)

	f.as("operator")
	f.see("/shutdown", "", "Only an admin", "!to confirm")
	f.called("ShutdownCluster", "none")
}
