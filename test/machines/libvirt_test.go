//go:build e2e && libvirt

package machines

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// libvirtSite is a cluster of one machine with two hypervisors.
type libvirtSite struct {
	*page
	m1, hv1, hv2 *machine
}

// TestLibvirt runs every command of docs/libvirt.md. The guest writes and verifies two disks: one through the gateway of its
// hypervisor, and one through the announced gateway, where both ends of a migration log in with the same initiator name.
func TestLibvirt(t *testing.T) {
	s := newSite(t)
	l := &libvirtSite{page: readPage(t), m1: s.add("m1"), hv1: s.add("hv1"), hv2: s.add("hv2")}
	for _, step := range []func(){
		l.setUp, l.attach, l.migrate, l.handOver, l.outages, l.resize, l.discard, l.snapshot, l.fillPool, l.verify, l.fence, l.refusals,
	} {
		step()
	}
	l.checkAllRan()
}

func (l *libvirtSite) setUp() {
	l.m1.setUp(nil)
	var user struct{ Token string }
	l.m1.runJSON("ashlar user create hypervisors --role operator", &user)
	for _, hv := range []*machine{l.hv1, l.hv2} {
		const section = "Run a gateway on each hypervisor"
		hv.run("ashlar context add production " + user.Token)
		l.t.Log(l.run(hv, section, 1, "TOKEN", strings.TrimSpace(l.run(l.m1, section, 0))))
		hv.startLibvirt(l.hv1.address + " hv1\n" + l.hv2.address + " hv2")
	}
	l.hv1.defineGuest()
}

// attach adds one disk before the guest starts, and one while it runs.
func (l *libvirtSite) attach() {
	l.run(l.hv1, "Attach a volume", 0)
	l.run(l.hv1, "Storage pools", 0, "192.0.2.31", l.m1.address)
	system(l.t, "cp", l.hv1.home("vm-1.secret"), l.hv1.home("pool.xml"), l.hv2.home(""))
	for _, hv := range []*machine{l.hv1, l.hv2} {
		l.run(hv, "Attach a volume", 1)
		if out := l.run(hv, "Storage pools", 1); !strings.Contains(out, "unit:0:0:0") {
			l.t.Fatalf("the pool lacks LUN 0:\n%s", out)
		}
	}
	l.run(l.hv1, "Storage pools", 2)
	l.hv1.run("virsh start vm-1")
	l.hv1.retry(`virsh qemu-agent-command vm-1 '{"execute": "guest-ping"}'`)
	l.run(l.hv1, "Attach a volume", 2)
	l.hv1.inGuest("/run/guest format; /run/guest start")
	l.hv1.awaitRounds("the start")
}

// guestSession is a session of the guest.
type guestSession struct {
	Gateway, Target, ISID string
	Since                 int64 `json:"since_unix_ms"`
}

// awaitSessions waits until the guest has exactly one session at each of the gateways, which are sorted.
func (l *libvirtSite) awaitSessions(gateways ...string) (all []guestSession) {
	l.t.Helper()
	eventually(l.t, fmt.Sprint("sessions at ", gateways), func() error {
		all = nil
		l.m1.runJSON("ashlar session list --initiator iqn.2026-11.com.example:vm-1", &all)
		slices.SortFunc(all, func(a, b guestSession) int { return strings.Compare(a.Gateway+a.ISID, b.Gateway+b.ISID) })
		if !slices.EqualFunc(all, gateways, func(s guestSession, name string) bool { return s.Gateway == name }) {
			return fmt.Errorf("%+v", all)
		}
		return nil
	})
	return all
}

// migrate moves the guest to hv2, back, and to hv2 again. Each migration is throttled until both ends are logged in.
func (l *libvirtSite) migrate() {
	from, to := l.hv1, l.hv2
	for range 3 {
		before := l.awaitSessions(from.name, "m1")
		from.run("virsh migrate-setspeed vm-1 1")
		wait := from.background(l.script("Live migration", 0, "qemu+ssh://hv2", "qemu+tcp://"+to.name))
		both := l.awaitSessions("hv1", "hv2", "m1", "m1")
		l.t.Logf("sessions during the migration: %+v", both)
		if !slices.Contains(both, before[0]) || !slices.Contains(both, before[1]) {
			l.t.Fatalf("the destination has replaced a session of %+v", before)
		}
		from.awaitRounds("the login of the destination")
		from.run("virsh migrate-setmaxdowntime vm-1 2000; virsh migrate-setspeed vm-1 10000")
		_, err := wait()
		e2e.Must(l.t, err)
		to.awaitRounds("the migration")
		for _, s := range l.awaitSessions(to.name, "m1") {
			if !slices.Contains(both, s) || slices.Contains(before, s) {
				l.t.Fatalf("%+v is not a session with which the destination started", s)
			}
		}
		from, to = to, from
	}
	status := l.m1.run("ashlar cluster status -o json")
	for _, id := range []string{"initiator-name-conflict", "path-moves", "host-without-path"} {
		if strings.Contains(status, `"`+id+`"`) {
			l.t.Errorf("the migrations have raised %s:\n%s", id, status)
		}
	}
	l.m1.awaitOutput("ashlar machine ok-to-stop hv2", "Migrate the machine's guests")
	l.m1.retry("ashlar machine ok-to-stop hv1")
}

// handOver upgrades all machines. The guest keeps its sessions.
func (l *libvirtSite) handOver() {
	before := l.awaitSessions("hv2", "m1")
	next := l.m1.site.variant("x")
	install(next, l.m1, l.hv1, l.hv2)
	l.m1.retry(startUpgrade + " --accept-pause --dry-run | grep '^Version: *" + next.version + "$'")
	l.m1.show(startUpgrade + " --accept-pause")
	l.hv2.run("test /proc/" + l.hv2.processOf("gateway") + "/exe -ef " + next.path)
	l.hv2.awaitRounds("the upgrade")
	if after := l.awaitSessions("hv2", "m1"); !slices.Equal(before, after) {
		l.t.Fatalf("the sessions were %+v, and are %+v", before, after)
	}
}

// outages kills the hypervisor's gateway, and then disconnects the hypervisor from the cluster.
func (l *libvirtSite) outages() {
	l.hv2.killDaemon("gateway")
	l.hv2.awaitRounds("a crash of the gateway")
	system(l.t, "ip", "link", "set", l.hv2.link, "down")
	l.m1.awaitStatus("hv2 is down", "has no path to volume vm-1", "fence each guest")
	l.hv2.awaitPrinted("virsh domstate vm-1", "running")
	system(l.t, "ip", "link", "set", l.hv2.link, "up")
	l.hv2.awaitRounds("an unreachable cluster")
}

func (l *libvirtSite) resize() {
	l.run(l.hv2, "Resize", 0, "40G", "30G") // the site's pool is so small that 40G would need a confirmation
	l.hv2.inGuest(fmt.Sprintf("until [ $(blockdev --getsize64 /dev/disk/by-id/virtio-vm-1) = %d ]; do sleep .1; done", 30<<30))
}

func (l *libvirtSite) discard() {
	await := func(event string, ok func(allocated int64) bool) (n int64) {
		eventually(l.t, event, func() error {
			var v struct {
				Allocated int64 `json:"allocated_bytes"`
			}
			l.m1.runJSON("ashlar volume show vm-1", &v)
			n = v.Allocated
			if !ok(n) {
				return fmt.Errorf("%d bytes are allocated", n)
			}
			return nil
		})
		return n
	}
	l.hv2.inGuest("yes | dd of=/mnt/large bs=1M count=32 iflag=fullblock conv=fsync status=none")
	full := await("the allocation", func(n int64) bool { return n >= 34<<20 })
	l.hv2.inGuest("rm /mnt/large; sync; fstrim /mnt")
	await("the discard", func(n int64) bool { return n <= full-24<<20 })
}

// snapshot checks that a frozen file system is clean, and has a file that was only in the guest's cache.
func (l *libvirtSite) snapshot() {
	l.hv2.inGuest("echo cached >/mnt/unsynced")
	l.run(l.hv2, "Snapshots and clones", 0)
	l.run(l.hv2, "Snapshots and clones", 1)
	l.hv2.awaitRounds("the thaw")
	out := l.hv2.run(`set -e; cd; ashlar volume snapshot create vm-2 --name copy; ashlar volume export vm-2@copy clone.raw
		e2fsck -fn clone.raw; dumpe2fs -h clone.raw; debugfs -R 'cat unsynced' clone.raw`)
	if strings.Contains(out, "needs_recovery") || !strings.HasSuffix(out, "\ncached\n") {
		l.t.Fatalf("the clone of a frozen file system:\n%s", out)
	}
}

// fillPool makes the only disk small, and fills it with another volume.
func (l *libvirtSite) fillPool() {
	l.hv2.rounds("stop")
	old := l.m1.processOf("chunkserver")
	l.m1.run("echo 'overrides: {chunkserver: {capacity-bytes: 335544320, reserve-bytes: 67108864}}' >>/etc/ashlar/machine.yaml")
	l.m1.retry("! test -e /proc/" + old)
	var filler struct{ Target string }
	l.m1.retry("ashlar volume create filler --size 1G")
	l.m1.runJSON("ashlar volume bind filler --no-chap --to '*'", &filler)
	l.hv1.refuses("qemu-img bench -w -f raw -d 1 -s 4M -c 256 --pattern 1 iscsi://127.0.0.1/"+filler.Target+"/0", "No space left on device")
	l.hv2.inGuest("head -c 16M /dev/urandom >/run/more")
	wait := l.hv2.startInGuest("dd if=/run/more of=/mnt/more bs=1M oflag=direct status=none")
	l.hv2.awaitPrinted(l.script("A full pool", 0), "paused (I/O error)", "vdb: no space")
	l.m1.run("ashlar volume unbind --yes filler && ashlar volume delete filler --now")
	l.m1.retry("ashlar cluster status -o json | jq -e 'all(.alarms[]; .id | test(\"^disk-(full|nearly-full|filling)\") | not)'")
	l.run(l.hv2, "A full pool", 1)
	wait()
	l.hv2.inGuest("dd if=/mnt/more bs=1M iflag=direct status=none | cmp - /run/more; /run/guest start")
	l.hv2.awaitRounds("a full pool")
}

// verify reads the last round of both loads in the guest, and again without the guest and its gateways.
func (l *libvirtSite) verify() {
	fs, raw := l.hv2.rounds("stop")
	l.hv2.inGuest("fsfreeze -f /mnt")
	l.m1.run(`set -e; cd /run; ashlar volume snapshot create vm-1,vm-1-data --name end
		ashlar volume export vm-1@end fs.raw; e2fsck -fn fs.raw; debugfs -R 'dump load fs.load' fs.raw
		ashlar volume export vm-1-data@end data.raw; head -c 2M data.raw >raw.load`)
	l.hv2.inGuest("fsfreeze -u /mnt")
	for file, round := range map[string]uint32{"/run/fs.load": fs, "/run/raw.load": raw} {
		got, err := os.ReadFile(l.m1.path(file))
		e2e.Must(l.t, err)
		if !bytes.Equal(got, roundContent(round)) {
			l.t.Errorf("%s does not have the content of round %d", file, round)
		}
	}
	l.t.Logf("rounds %d and %d are intact in the exports", fs, raw)
}

// roundContent returns what a round of test/vm/rounds writes: each block repeats the round and its own offset.
func roundContent(round uint32) (content []byte) {
	const size, block = 2 << 20, 16 << 10
	for len(content) < size {
		content = append(content, bytes.Repeat(fmt.Appendf(nil, "%7d %7d\n", round, len(content)), block/16)...)
	}
	return content
}

// fence revokes the binding while the hypervisor is cut off with writes in flight. None of them lands when it returns.
func (l *libvirtSite) fence() {
	l.hv2.inGuest("/run/guest start")
	l.hv2.awaitRounds("the verification")
	l.awaitSessions("hv2", "m1")
	system(l.t, "ip", "link", "set", l.hv2.link, "down")
	l.run(l.hv1, "A lost hypervisor", 0)
	l.m1.run("ashlar volume snapshot create vm-1 --name fenced")
	system(l.t, "ip", "link", "set", l.hv2.link, "up")
	l.hv2.awaitOutput("ashlar gateway list", `hv2 .* up +0 `) // it has ended the session
	l.m1.run(`set -e; cd /run; ashlar volume snapshot create vm-1 --name returned
		for s in fenced returned; do ashlar volume export vm-1@$s $s.raw; done; cmp -n 256M fenced.raw returned.raw`)
	l.hv2.run("virsh destroy vm-1")
}

// refusals checks the messages for a guest that cannot start, and for names that are taken.
func (l *libvirtSite) refusals() {
	hv := l.hv2
	start := "virsh start vm-1 --paused"
	l.fails(hv, start, "Authorization failure(514)")
	hv.run("virsh dumpxml vm-1 | sed \"s/example:vm-1'/example:vm-1.2'/\" >/run/vm-1.xml; virsh define /run/vm-1.xml")
	hv.run(start + " && virsh destroy vm-1")
	l.fails(hv, "ashlar volume create vm-1 --size 1G", "already exists")
	l.fails(hv, "ashlar volume bind vm-1 --to iqn.2026-11.com.example:vm-3", `volume "vm-1" is bound to`)
	l.fails(hv, "virsh secret-define secret.xml", "already defined for use with")
	hv.run(`cd; printf wrong-secret >wrong; virsh secret-set-value $(virsh secret-list | awk '/ashlar/ { print $1 }') --file wrong --plain`)
	l.fails(hv, start, "Authentication failure(513)")

	hv.run("virsh detach-disk vm-1 vdc --config")
	system(l.t, "ip", "link", "set", hv.link, "down")
	hv.run("truncate -s 0 /var/log/ashlar/machine.log")
	hv.killDaemon("gateway")
	hv.retry("grep 'waiting to be registered' /var/log/ashlar/machine.log")
	l.fails(hv, start, "Can not reconnect right now")
}
