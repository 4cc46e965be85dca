//go:build e2e && libvirt

package machines

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// page has the shell blocks of docs/libvirt.md, by heading.
type page struct {
	t      *testing.T
	text   string
	blocks map[string][]string
	ran    map[string]bool
}

func readPage(t *testing.T) *page {
	t.Helper()
	text, err := os.ReadFile("../../docs/libvirt.md")
	e2e.Must(t, err)
	p := &page{t: t, text: string(text), blocks: map[string][]string{}, ran: map[string]bool{}}
	heading := ""
	inside := false
	for line := range strings.Lines(p.text) {
		switch {
		case strings.HasPrefix(line, "```"):
			inside = !inside
			if inside {
				p.blocks[heading] = append(p.blocks[heading], "")
			}
		case inside:
			p.blocks[heading][len(p.blocks[heading])-1] += line
		case strings.HasPrefix(line, "#"):
			heading = strings.Trim(line, "# \n")
		}
	}
	return p
}

// script returns a command line that runs block n of a section in root's home directory. The pairs in replace are what an
// administrator has to fill in.
func (p *page) script(heading string, n int, replace ...string) string {
	p.t.Helper()
	if n >= len(p.blocks[heading]) {
		p.t.Fatalf("the section %q has no block %d", heading, n)
	}
	p.ran[p.blocks[heading][n]] = true
	return "set -e; cd\n" + strings.NewReplacer(replace...).Replace(p.blocks[heading][n])
}

// run runs a script that must succeed, and returns its output.
func (p *page) run(m *machine, heading string, n int, replace ...string) string {
	p.t.Helper()
	return m.run(p.script(heading, n, replace...))
}

// home returns the path at which the test process finds a file in root's home directory.
func (m *machine) home(name string) string { return m.path(filepath.Join(m.dir, "system/root", name)) }

// fails runs a command line that must fail with a message that the page quotes.
func (p *page) fails(m *machine, line, message string) {
	p.t.Helper()
	out, notes, err := m.try("cd; " + line)
	p.t.Log(err)
	if err == nil || !strings.Contains(out+notes, message) {
		p.t.Errorf("%s: want an error with %q", line, message)
	}
	if !strings.Contains(p.text, message) {
		p.t.Errorf("the page does not quote %q", message)
	}
}

func (p *page) checkAllRan() {
	for heading, blocks := range p.blocks {
		for n, block := range blocks {
			if !p.ran[block] {
				p.t.Errorf("block %d of the section %q was not run", n, heading)
			}
		}
	}
}

// startLibvirt starts the machine's own libvirt daemon. It leaves alone what the machines share with the computer that runs
// the test: control groups, /dev and the owners of files. Other machines of the site reach it over TCP.
func (m *machine) startLibvirt(hosts string) {
	m.t.Helper()
	m.run(fmt.Sprintf(`set -e
		mount -t tmpfs cache /var/cache
		mkdir -p /etc/libvirt
		printf '%%s\n' 'user = "root"' 'group = "root"' 'security_driver = "none"' 'dynamic_ownership = 0' 'remember_owner = 0' \
			'cgroup_controllers = []' 'namespaces = []' 'stdio_handler = "file"' >/etc/libvirt/qemu.conf
		printf '%%s\n' 'listen_tls = 0' 'listen_tcp = 1' 'listen_addr = "%s"' 'auth_tcp = "none"' 'auth_unix_rw = "none"' \
			'host_uuid = "a5a1a400-0000-4000-8000-%012d"' >/etc/libvirt/libvirtd.conf
		echo '%s' >>/etc/hosts
		echo 'libvirt-qemu:x:64055:64055::/:/bin/false' >>/etc/passwd
		echo 'libvirt-qemu:x:64055:' >>/etc/group
		setsid -f libvirtd --listen >/var/log/libvirtd.log 2>&1 </dev/null`, m.address, m.number, hosts))
	m.retry("virsh -c qemu:///system version")
}

// domainXML is the test VM of test/vm. Its disks are read-only, so libvirt can migrate it without shared files.
const domainXML = `<domain type='qemu'>
  <name>vm-1</name>
  <memory unit='MiB'>320</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>IMAGE/vmlinux</kernel>
    <initrd>IMAGE/initrd</initrd>
    <cmdline>console=ttyS0 loglevel=4 panic=-1 nokaslr mitigations=off nowatchdog random.trust_cpu=on tsc=reliable</cmdline>
  </os>
  <sysinfo type='fwcfg'><entry name='opt/ashlar/script' file='SCRIPT'/></sysinfo>
  <features><acpi/></features>
  <cpu><model>Nehalem</model></cpu>
  <on_reboot>destroy</on_reboot>
  <devices>
    <disk type='file'><source file='IMAGE/root.img'/><target dev='vda' bus='virtio'/><readonly/></disk>
    <disk type='file'><source file='AGENT'/><target dev='vdz' bus='virtio'/><readonly/><serial>agent</serial></disk>
    <serial type='file'><source path='/var/log/guest.log' append='on'/></serial>
    <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <rng model='virtio'><backend model='builtin'/></rng>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>`

// defineGuest defines the guest vm-1, without volumes.
func (m *machine) defineGuest() {
	m.t.Helper()
	vm, err := filepath.Abs(e2e.VMFile("."))
	e2e.Must(m.t, err)
	image, err := exec.Command(filepath.Join(vm, "build.sh")).Output()
	e2e.Must(m.t, err)
	agent := filepath.Join(m.site.dir, "agent.img")
	system(m.t, filepath.Join(vm, "agent-image.sh"), agent)
	xml := strings.NewReplacer("IMAGE", strings.TrimSpace(string(image)), "AGENT", agent, "SCRIPT", filepath.Join(vm, "guest/agent.sh"))
	e2e.Must(m.t, os.WriteFile(m.path("/run/vm-1.xml"), []byte(xml.Replace(domainXML)), 0o600))
	m.run("virsh define /run/vm-1.xml")
}

// agent sends a request to the guest's agent.
func (m *machine) agent(command string, arguments, result any) {
	m.t.Helper()
	request, err := json.Marshal(map[string]any{"execute": command, "arguments": arguments})
	e2e.Must(m.t, err)
	out := m.run("virsh qemu-agent-command vm-1 --timeout 120 '" + strings.ReplaceAll(string(request), "'", `'\''`) + "'")
	e2e.Must(m.t, json.Unmarshal([]byte(out), &struct{ Return any }{result}))
}

// startInGuest starts a command line in the guest. wait returns its output, and fails the test if the command fails.
func (m *machine) startInGuest(line string) (wait func() string) {
	m.t.Helper()
	var process struct{ PID int }
	m.agent("guest-exec", map[string]any{"path": "/bin/bash", "arg": []string{"-ec", line}, "capture-output": true}, &process)
	return func() string {
		m.t.Helper()
		var status struct {
			Exited           bool
			Exitcode, Signal int
			Out              []byte `json:"out-data"`
			Err              []byte `json:"err-data"`
		}
		eventually(m.t, line, func() error {
			m.agent("guest-exec-status", map[string]any{"pid": process.PID}, &status)
			if !status.Exited {
				return fmt.Errorf("process %d is running", process.PID)
			}
			return nil
		})
		if status.Exitcode != 0 || status.Signal != 0 {
			m.t.Fatalf("in the guest: %s: status %d, signal %d\n%s%s", line, status.Exitcode, status.Signal, status.Out, status.Err)
		}
		return strings.TrimSpace(string(status.Out))
	}
}

func (m *machine) inGuest(line string) string {
	m.t.Helper()
	return m.startInGuest(line)()
}

// rounds calls a function of guest/agent.sh that prints the rounds of the two loads.
func (m *machine) rounds(function string) (fs, raw uint32) {
	m.t.Helper()
	_, err := fmt.Sscan(m.inGuest("/run/guest "+function), &fs, &raw)
	e2e.Must(m.t, err)
	return fs, raw
}

// awaitRounds waits until both loads have completed the current round and a further one.
func (m *machine) awaitRounds(after string) {
	m.t.Helper()
	fs, raw := m.rounds("await")
	m.t.Logf("after %s: rounds %d and %d are complete on %s", after, fs, raw, m.name)
}
