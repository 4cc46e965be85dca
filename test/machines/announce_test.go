//go:build e2e

package machines

import (
	"strings"
	"testing"
)

// TestUnannouncedGateways: two hypervisors have gateways at the same loopback address, which no other host learns of.
func TestUnannouncedGateways(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	hv1 := s.add("hv1")
	hv2 := s.add("hv2")
	hv1.setup("--announce=false --join "+m1.newToken("--roles gateway"), "joined")
	hv1.setup("--announce=false", "unchanged")
	hv2.setup("--join "+m1.newToken("--roles gateway"), "joined")
	m1.run("ashlar volume create vm-1 --size 1G")
	var binding struct{ Target string }
	m1.runJSON("ashlar volume bind vm-1 --no-chap --to '*'", &binding)
	discover := func(portal string) string {
		return "iscsi-ls iscsi://" + portal + " | grep -o 'Portal:[^,]*' | sort | xargs"
	}
	m1.awaitOutput(discover(m1.portal()), "^Portal:"+m1.portal()+" Portal:"+hv2.portal()+"\n$")

	hv2.setup("--announce=false", "moved")
	m1.awaitOutput("ashlar gateway list", `hv1 +127.0.0.1:3260 \(not announced\) +up .*\nhv2 +127.0.0.1:3260 \(not announced\) +up`)
	m1.awaitOutput(discover(m1.portal()), "^Portal:"+m1.portal()+"\n$")
	hv2.awaitOutput(discover("127.0.0.1"), "^Portal:127.0.0.1:3260\n$")
	if out := m1.run("ashlar volume bind vm-1 --no-chap --to '*' 2>&1"); strings.Contains(out, "127.0.0.1") || !strings.Contains(out, m1.address) {
		t.Errorf("volume bind prints:\n%s", out)
	}
	m1.refuses("ashlar target redirect "+binding.Target+" --to 127.0.0.1:3260", "serves only its own machine")
	io := func(portal, command string) string {
		return "qemu-io -f raw -c '" + command + " -P 7 0 1M' iscsi://" + portal + "/" + binding.Target + "/0"
	}
	hv1.run(io("127.0.0.1", "write"))
	hv2.run(io("127.0.0.1", "read"))
	m1.run(io(m1.portal(), "read"))

	gateway := m1.processOf("gateway")
	m1.run("kill -STOP " + gateway)
	m1.awaitStatus("Only machines with a gateway of their own can reach their volumes")
	m1.awaitPrinted("ashlar volume bind vm-1 --no-chap --to '*' 2>&1", "No announced gateway is up")
	hv1.run(io("127.0.0.1", "read"))
	m1.run("kill -CONT " + gateway)

	m1.run("ashlar volume unbind --yes vm-1")
	hv1.refuses(io("127.0.0.1", "read"), "Failed to log in")
	hv2.setup("--announce=true", "moved")
	m1.awaitOutput("ashlar gateway list", `hv2 +`+hv2.portal()+` +up`)
}
