//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestFaultSalvageClosed salvages a closed cluster, in which every step needs a permission and the rebuild is encrypted:
// first from one survivor, then without any.
func TestFaultSalvageClosed(t *testing.T) {
	long(t)
	f, host := closedFleet(t)
	host.stop()
	host.check("before", 0)
	host.client.Close()
	salvage := func(lost string, names ...string) {
		t.Helper()
		f.kill(names...)
		for _, name := range names {
			must(t, os.RemoveAll(f.path(name)))
			f.start(name)
		}
		line := "cluster salvage --lost " + lost
		f.await("the status names the salvage", func() bool { return strings.Contains(f.on("m1", "cluster status"), line) })
		f.refused("c1", line+" --apply")
		f.on("m1", line+" --apply")
		f.on("m1", "volume accept --all")
	}
	var copysets []struct{ ID uint64 }
	must(t, json.Unmarshal([]byte(f.on("m1", "copyset list -o json")), &copysets))
	for _, c := range copysets { // the survivor is then up to date
		f.on("m1", fmt.Sprint("copyset verify ", c.ID))
	}
	salvage("1,2", "c1/chunkserver", "c2/chunkserver")
	f.healthy()
	host.verify("after the salvage")
	host.client.Close()

	salvage("3,4,5", "c1/chunkserver", "c2/chunkserver", "c3/chunkserver")
	says(t, f.on("m1", "volume show payroll -o json"), `"lost"`)
	f.on("m1", "target unmap "+fleetTarget+" --lun 0")
	f.on("m1", "volume delete payroll --now")
	f.healthy()
}
