package console

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestMaintenance(t *testing.T) {
	f := newFake(t)
	const page = "/machine?name=m2"
	f.reply("ClusterStatus", `machines { name: "m2" state: "up" }`)
	f.reply("CheckStop", `ok: true`)
	f.see(page, "", "Ok to stop? yes", "ashlar machine ok-to-stop m2", "Start maintenance", "!End maintenance")
	f.called("CheckStop", `names: "m2"`)
	f.called("ListEvents", `machine: "m2" limit: 5`)
	f.see(page+"&step=maintenance&for=4h", "", "For the next 4 h", "ashlar machine maintenance m2 on --for 4h", "!anyway")
	f.see(page, "do=maintenance&step=maintenance&for=0s", "must be a duration")
	f.called("SetMaintenance", "none")
	f.see(page, "do=maintenance&step=maintenance&for=4h", "Maintenance set")
	f.called("SetMaintenance", `name: "m2" on: true seconds: 14400`)

	f.reply("CheckStop", `reasons { text: "Copysets would lose their quorum." remedy: "Start m3." }`)
	f.see(page, "", "Ok to stop? no", "Copysets would lose their quorum. What to do: Start m3.")
	f.reply("SetMaintenance", status.Error(codes.FailedPrecondition, "it is not ok to stop m2"))
	f.see(page, "do=maintenance&step=maintenance&for=1h", "It is not ok to stop m2.", "Start m3.", "Start the maintenance anyway")
	f.reply("SetMaintenance", `warnings: "I/O stops with m2."`)
	f.see(page, "do=maintenance&step=maintenance&for=1h&force=yes", "Maintenance set", "I/O stops with m2.", "Daemons")
	f.called("SetMaintenance", `name: "m2" on: true seconds: 3600 force: true`)

	f.reply("CheckStop", status.Error(codes.Internal, "etcd is slow"))
	until := time.Now().Add(3 * time.Hour).UnixMilli()
	f.reply("ClusterStatus", fmt.Sprintf(`machines { name: "m2" state: "up" maintenance { until_unix_ms: %d pending: "12 raft leaders" } }`, until))
	f.see(page, "", "Ok to stop? unknown Etcd is slow.", "not ready 3 h left", "12 raft leaders", "ashlar machine maintenance m2 off")
	f.see("/machines", "", "up maintenance 3 h left")
	f.see("/", "", "m2 up maintenance")
	f.see(page, "do=end-maintenance", "Maintenance ended")
	f.called("SetMaintenance", `name: "m2"`)
	f.as("viewer")
	f.see(page, "", "3 h left", "!End maintenance", "!Set the time left", "!Drain machine")
}

func TestMachineDrain(t *testing.T) {
	f := newFake(t)
	f.as("operator")
	const page = "/machine?name=m2"
	f.reply("ClusterStatus", `machines { name: "m2" state: "up" disks { used: 1024 } }`)
	f.see(page+"&step=drain", "", "(1 KiB)", "ashlar machine drain m2")
	f.called("DrainMachine", "none")
	f.see(page, "do=drain&step=drain", "Drain started")
	f.called("DrainMachine", `name: "m2"`)
	f.reply("ClusterStatus", `machines { name: "m2" drain { pending: "40 replicas" done_bytes: 1024 total_bytes: 4096 seconds_left: 300 error: "No space." } }`)
	f.see(page, "", "25 % 1 KiB of 4 KiB, 5 min left", "Still on the machine: 40 replicas", "blocked", "No space.", "ashlar machine drain m2 --cancel")
	f.see("/machines", "", "draining")
	f.see(page, "do=cancel-drain", "Drain canceled")
	f.called("DrainMachine", `name: "m2" cancel: true`)
	f.reply("ClusterStatus", `machines { name: "m2" drain { done: true } disks {} }`)
	f.see(page, "", "drained", "can be removed")
	f.see("/remove?kind=machine&name=m2", "", "Your role does not allow this")
	f.as("admin")
	f.see("/remove?kind=machine&name=m2", "", "no data loses a replica", "!one replica less")
}
