//go:build e2e

package machines

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// machine is a computer without systemd. It has a system disk, and an empty file system at /srv/d1.
type machine struct {
	t             *testing.T
	site          *site
	number        int
	name, address string
	// dir holds the disk images and the output of the service. link is the machine's port on the site's bridge.
	dir, link string
	// init is PID 1 of the machine, or nil while it is off.
	init *exec.Cmd
	// devices are the block devices that are plugged in.
	devices []string
	// witness is set if its only role is metaserver.
	witness bool
	// distance is the delay of its link in each direction.
	distance time.Duration
}

// bootScript is PID 1. It mounts the system disk over the directories that ashlar writes to, and reaps orphans. The machine gets
// a /dev without block devices, because its disk agent would take those of other machines.
const bootScript = `set -e
hostname "$1"
mount -t proc proc /proc
mount -t tmpfs run /run
mount -o loop,noinit_itable system.img system
if [ ! -d system/etc ]; then
	mkdir -p system/{etc,var/lib,var/log,root,srv/d1}
	cp -a /etc/{passwd,group,hosts,ld.so.cache,alternatives,nsswitch.conf,mke2fs.conf} system/etc
	echo "$PWD/d1.img /srv/d1 ext4 loop,noinit_itable,nofail 0 0" >system/etc/fstab
	sync -f system
fi
for d in etc var/lib var/log srv; do mount --bind system/$d /$d; done
mount -a || true
mkdir /run/dev /run/all-devices
cp -a /dev/{null,zero,random,urandom,tty} /run/dev
mkdir /run/dev/{pts,shm}
mount --bind /dev/pts /run/dev/pts
ln -s /proc/self/fd /run/dev/fd
ln -s fd/0 /run/dev/stdin; ln -s fd/1 /run/dev/stdout; ln -s fd/2 /run/dev/stderr
cp -a /dev/ptmx /run/dev
mount --rbind /dev /run/all-devices
mount --rbind /run/dev /dev
ip link set lo up
echo up
while :; do sleep 1000 & wait; done`

// add turns on a new machine, on which ashlar is installed but not set up.
func (s *site) add(name string) *machine {
	s.t.Helper()
	return s.addAt(name, 0)
}

// addAt is add for a machine at a distance.
func (s *site) addAt(name string, distance time.Duration) *machine {
	s.t.Helper()
	s.machines++
	m := &machine{
		t: s.t, site: s, number: s.machines, name: name, address: s.address(s.machines), distance: distance,
		dir: filepath.Join(s.dir, strconv.Itoa(s.machines)), link: fmt.Sprintf("v%d.%d", s.number, s.machines),
	}
	e2e.Must(s.t, os.MkdirAll(filepath.Join(m.dir, "system"), 0o755))
	install(build{path: s.program()}, m)
	for _, image := range []string{"system.img", "d1.img"} {
		makeImage(s.t, filepath.Join(m.dir, image))
	}
	s.t.Cleanup(func() {
		if m.init != nil {
			m.logIfFailed()
			m.kill()
		}
	})
	m.boot()
	return m
}

// makeImage creates a file with an empty file system.
func makeImage(t *testing.T, path string) {
	t.Helper()
	system(t, "truncate", "-s", "20G", path)
	system(t, "mkfs.ext4", "-q", "-m", "0", "-J", "size=16", "-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard", path)
}

// boot turns the machine on. Like the systemd unit, it starts the service if the machine is set up.
func (m *machine) boot() {
	m.t.Helper()
	m.init = exec.Command("bash", "-c", bootScript, "init", m.name)
	m.init.Dir = m.dir
	m.init.Stderr = os.Stderr
	m.init.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL,
	}
	out, err := m.init.StdoutPipe()
	e2e.Must(m.t, err)
	e2e.Must(m.t, m.init.Start())
	_, err = bufio.NewReader(out).ReadString('\n')
	e2e.Must(m.t, err)
	mac := fmt.Sprintf("02:00:00:00:%02x:%02x", m.site.number, m.number)
	if m.distance > 0 {
		m.addDistantLink(mac)
	} else {
		system(m.t, "ip", "link", "add", m.link, "type", "veth", "peer", "name", "eth0", "address", mac, "netns", m.pid())
	}
	system(m.t, "ip", "link", "set", m.link, "master", m.site.bridge(), "up")
	m.run("ip link set eth0 up")
	m.setAddress(m.address)
	for _, device := range m.devices {
		m.makeNode(device)
	}
	m.run("[ ! -e /etc/ashlar/machine.yaml ] || setsid -f ashlar machine run >>/var/log/boot.log 2>&1 </dev/null")
}

// plug gives the machine a block device, also while it is off.
func (m *machine) plug(device string) {
	m.t.Helper()
	m.devices = append(m.devices, device)
	if m.init != nil {
		m.makeNode(device)
	}
}

func (m *machine) makeNode(device string) {
	m.t.Helper()
	m.run("cp -a /run/all-devices/" + filepath.Base(device) + " /dev")
}

// unplug takes away a device that is not mounted.
func (m *machine) unplug(device string) {
	m.t.Helper()
	m.devices = slices.DeleteFunc(m.devices, func(d string) bool { return d == device })
	if m.init != nil {
		m.run("rm " + device)
	}
}

// mountImage mounts /srv/d1, which needs a loop device.
func (m *machine) mountImage() {
	m.t.Helper()
	m.run("d=$(unshare -m sh -c 'mount --rbind /run/all-devices /dev; losetup -f'); cp -a /run/all-devices/{loop-control,${d#/dev/}} /dev && " +
		"mount /srv/d1 && rm /dev/loop-control $d")
}

func (m *machine) pid() string { return strconv.Itoa(m.init.Process.Pid) }

// path returns the path at which the test process finds a file of the machine.
func (m *machine) path(name string) string { return filepath.Join("/proc", m.pid(), "root", name) }

// setAddress replaces the machine's IP address, and does not tell ashlar.
func (m *machine) setAddress(address string) {
	m.t.Helper()
	m.address = address
	m.run("ip address flush dev eth0 && ip address add " + address + "/24 dev eth0")
}

// command prepares a shell command line of root on the machine.
func (m *machine) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "-t", m.pid(), "-n", "-m", "-u", "-p", "bash", "-o", "pipefail", "-c", line)
	cmd.Env = []string{"HOME=" + filepath.Join(m.dir, "system/root"), "PATH=" + filepath.Join(m.dir, "bin") + ":/usr/sbin:/usr/bin:/sbin:/bin"}
	// Nothing in a cluster may use a proxy, so every machine has a dead one. Only the test's own servers are exempt.
	if !m.site.withoutProxy {
		cmd.Env = append(cmd.Env, "HTTP_PROXY=http://127.0.0.1:9", "HTTPS_PROXY=http://127.0.0.1:9", "NO_PROXY="+m.site.address(100))
	}
	cmd.WaitDelay = time.Second
	return cmd
}

// try runs a command line. Its error includes stderr.
func (m *machine) try(line string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	var out, errOut bytes.Buffer
	cmd := m.command(ctx, line)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err = cmd.Run(); err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s%s", m.name, line, err, &out, &errOut)
	}
	return out.String(), errOut.String(), err
}

// run runs a command line that must succeed, and returns its stdout.
func (m *machine) run(line string) string {
	m.t.Helper()
	out, _, err := m.try(line)
	e2e.Must(m.t, err)
	return out
}

// runJSON runs a command with -o json, and decodes its output.
func (m *machine) runJSON(line string, v any) {
	m.t.Helper()
	e2e.Must(m.t, json.Unmarshal([]byte(m.run(line+" -o json")), v))
}

// awaitHealthy waits until the cluster has no alarm.
func (m *machine) awaitHealthy() {
	m.t.Helper()
	eventually(m.t, "a healthy cluster", func() error {
		_, _, err := m.try("ashlar cluster status --check")
		return err
	})
}

// The ioctl with which ext4 and XFS stop writing to their device, and its flag that drops the journal's buffer too.
const fsShutdown, fsShutdownNoLogFlush = 0x8004587d, 2

// dropUnsynced makes the machine's file systems discard what is not yet on their disks.
func (m *machine) dropUnsynced() {
	m.t.Helper()
	mounts, err := os.ReadFile(filepath.Join("/proc", m.pid(), "mounts"))
	e2e.Must(m.t, err)
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if !strings.HasPrefix(f[0], "/dev/loop") || f[1] != "/etc" && !strings.HasPrefix(f[1], "/srv/") {
			continue
		}
		dir, err := os.Open(m.path(f[1]))
		e2e.Must(m.t, err)
		e2e.Must(m.t, unix.IoctlSetPointerInt(int(dir.Fd()), fsShutdown, fsShutdownNoLogFlush))
		e2e.Must(m.t, dir.Close())
	}
}

// kill ends all processes of the machine, and waits until its disks are unmounted.
func (m *machine) kill() {
	m.t.Helper()
	system(m.t, "ip", "link", "delete", m.link)
	e2e.Must(m.t, m.init.Process.Kill())
	_ = m.init.Wait() // reports the signal
	m.init = nil
	eventually(m.t, "the release of the disks", func() error {
		out, err := exec.Command("losetup", "--noheadings", "--output", "BACK-FILE").Output()
		if bytes.Contains(out, []byte(m.dir+"/system.img")) || bytes.Contains(out, []byte(m.dir+"/d1.img")) {
			return fmt.Errorf("in use: %s", out)
		}
		return err
	})
}

// logIfFailed shows the end of the machine's logs after a failure.
func (m *machine) logIfFailed() {
	if m.t.Failed() {
		out, _, _ := m.try(`find /var/log /var/lib/ashlar -name '*.log' -exec tail -n 60 {} + | cut -c1-400`)
		m.t.Logf("logs of %s:\n%s", m.name, out)
	}
}
