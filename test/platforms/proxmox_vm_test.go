//go:build e2e

package platforms

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestProxmoxVM runs the Proxmox VE storage plugin in a VM, with open-iscsi and multipath-tools, and checks the data of each disk.
func TestProxmoxVM(t *testing.T) {
	r := newPVERig(t, cluster.Options{Gateways: 2}, "--quota", "10G")
	one := r.boot("one")
	prefix := one.add("tank", r.token, "")
	pveVMSnapshots(r, one, prefix)
	pveVMTemplates(r, one, prefix)
	pveEqual(t, one.sh("leftovers"), "")
}

// TestProxmoxDeviceNames: a disk's path works whatever multipathd calls its device, also if release 0.3.0 has activated it.
func TestProxmoxDeviceNames(t *testing.T) {
	r := newPVERig(t, cluster.Options{})
	n := r.boot("one")
	n.sh(`printf 'overrides {\n user_friendly_names yes\n}\n' >%s`, "/etc/multipath/conf.d/names.conf")
	n.add("tank", r.token, "")
	disk := n.alloc("tank", 100, nil, 16*e2e.MiB)
	path := n.activate(disk)
	n.sh("test %s -ef /dev/mapper/mpathb; put %[1]s 0 named", path)

	// The filter of the manual hides the guest's physical volume from the node's LVM commands.
	n.sh(`pvcreate -ffy %s; id=$(pvs --noheadings -o pv_uuid %[1]s | tr -d ' '); pvs -o pv_name,pv_uuid | tee /dev/stderr | grep "$id"
		test -z "$(pvs -o pv_uuid --config 'devices/global_filter=["r|/dev/.*3602a51a.*|"]' | grep "$id")"`, path)
	n.sh("put %s 0 named", path)

	n.sh(`udevadm settle; old=$(readlink %s); rm "$old"; ln -sfn "/dev/mapper/${old##*-}" %[1]s; test ! -e %[1]s`, path)
	n.sh("has %s 0 named", n.activate(disk))
	n.sh(`old=$(readlink %s); ln -sfn "/dev/mapper/${old##*-}" %[1]s`, path)
	n.deactivate(disk)
	pveEqual(t, n.sh("leftovers"), "")
}

// TestProxmoxTwoNodes moves a disk between two VMs: in a live migration, and after a node has hung or lost its power.
func TestProxmoxTwoNodes(t *testing.T) {
	r := newPVERig(t, cluster.Options{})
	one, two := r.boot("one"), r.boot("two")
	prefix := one.add("tank", r.token, "")
	two.add("tank", r.token, prefix)
	disk := one.alloc("tank", 300, nil, 16*e2e.MiB)
	pveVMMigration(r, one, two, prefix)
	pveVMLostNode(r, two, one, prefix)

	// A node loses its power, and is installed again. Its binding is still there.
	two.sh("put %s 0 before-the-end", two.activate(disk))
	two.stop()
	two = r.boot("two")
	two.add("tank", r.token, prefix)
	path := two.activate(disk)
	two.sh("has %s 0 before-the-end", path)

	// I/O and a deactivation need no metaserver.
	metaserver := r.cl.Roles("metaserver")[0]
	e2e.Must(t, r.cl.Kill(metaserver))
	two.sh("put %s 0 without-metaserver", path)
	two.deactivate(disk)
	_, warnings := two.status("tank")
	if !strings.Contains(warnings, "the ashlar cluster does not respond") {
		t.Fatalf("status: %s", warnings)
	}
	e2e.Must(t, r.cl.StartRole(t.Context(), metaserver))
	one.sh("has %s 0 without-metaserver", one.activate(disk))
	one.do("vdisk_free", disk)
	pveEqual(t, one.sh("leftovers")+two.sh("leftovers"), "")
	r.holds(prefix)
}

// pveVMSnapshots leaves vm-100-disk-0 active, with 32 MiB and "tuesday" in its pieces 1 and 300.
func pveVMSnapshots(r *pveRig, n *pveNode, prefix string) {
	disk := n.alloc("tank", 100, nil, 16*e2e.MiB)
	path := n.activate(disk)
	n.sh("cmp -n %d %s /dev/zero; put %[2]s 1 monday; hold %[2]s", 16*e2e.MiB, path)
	n.activate(disk)

	// A snapshot with the guest's memory, while the guest runs.
	state := n.alloc("tank", 100, "vm-100-state-monday", 4*e2e.MiB)
	n.sh("put %s 0 memory", n.activate(state))
	n.do("volume_snapshot", disk, "monday")
	n.deactivate(state)

	n.do("volume_resize", disk, 32*e2e.MiB, 1)
	pveEqual(r.t, n.sh("blockdev --getsize64 %s", path), 32*e2e.MiB)
	n.sh("put %s 1 tuesday; put %[1]s 300 tuesday", path)
	n.do("volume_snapshot", disk, "tuesday")

	// A full clone or a container's backup reads a snapshot, and does not deactivate it.
	snapshot := n.activate(disk, "monday")
	n.sh("has %s 1 monday", snapshot)
	n.refuses("not permitted", "sh", pveShell("put %s 1 changed", snapshot))
	r.holds(prefix, "snapshot", "vm-100-disk-0", "vm-100-state-monday")
	n.lists("tank", []string{"vm-100-disk-0", "vm-100-state-monday"})

	n.refuses("in use", "volume_snapshot_rollback", disk, "monday")
	n.refuses("in use", "vdisk_free", disk)
	n.refuses("in use", "deactivate_volumes", []string{disk})
	n.sh("has %s 1 tuesday; put %[1]s 1 wednesday; let_go", path)
	n.do("volume_snapshot_rollback", disk, "monday")
	n.sh("has %s 0 memory; has %s 1 monday", n.activate(state), n.activate(disk))
	pveEqual(r.t, n.sh("blockdev --getsize64 %s", path), 16*e2e.MiB)
	n.do("volume_snapshot_delete", disk, "monday")
	n.do("vdisk_free", state)
	n.do("volume_snapshot_rollback", disk, "tuesday")
	n.sh("has %s 1 tuesday; has %[1]s 300 tuesday; test ! -L %s", n.activate(disk), snapshot)
	r.holds(prefix, "vm-100-disk-0")
}

func pveVMTemplates(r *pveRig, n *pveNode, prefix string) {
	const disk = "tank:vm-100-disk-0"
	n.sh("echo start=8192,size=2048 | sfdisk -q --no-reread --no-tell-kernel %s", n.activate(disk))
	base := n.do("vdisk_create_base", disk).(string)
	clone := n.do("vdisk_clone", base, 101).(string)
	path := n.activate(clone)
	n.sh("has %s 1 tuesday; put %[1]s 1 clone", path)
	n.sh("has %s 1 tuesday", n.activate(base))
	n.refuses("not permitted", "sh", pveShell("put %s 1 changed", n.do("path", base)))

	// The node ignores the guest's partition table.
	n.sh("sfdisk -d %s | grep start=; udevadm settle; /run/neighbour check", path)
	pveEqual(r.t, n.sh("dmsetup ls | /run/neighbour omit | wc -l; udevadm info %s | grep -c ID_PART || true", path), "2\n0")

	n.do("vdisk_free", base)
	n.gives("tank:vm-102-disk-0", "rename_volume", clone, 102)
	n.sh("has %s 1 clone; has %[1]s 300 tuesday; test ! -L %s", n.activate("tank:vm-102-disk-0"), path)
	r.holds(prefix, "vm-102-disk-0")
	n.do("vdisk_free", "tank:vm-102-disk-0")
}

// TestProxmoxStreams exports a snapshot and imports it: under another name, as a template's disk, and cut short.
func TestProxmoxStreams(t *testing.T) {
	r := newPVERig(t, cluster.Options{})
	n := r.boot("one")
	prefix := n.add("tank", r.token, "")
	disk := n.alloc("tank", 102, nil, 2*e2e.MiB+528<<10)
	r.write(prefix+".vm-102-disk-0", 1)
	n.gives("raw+size", "volume_export_formats", disk, nil, nil, 0)
	n.gives(nil, "volume_import_formats", disk, nil, nil, 1)
	n.do("volume_snapshot", disk, "exported")
	r.write(prefix+".vm-102-disk-0", 2)
	n.do("export", "/tmp/stream", disk, "exported")
	n.refuses("disk vm-102-disk-0 already exists", "import", "/tmp/stream", disk, 0)
	n.gives("tank:vm-102-disk-1", "import", "/tmp/stream", disk, 1)
	r.reads(prefix+".vm-102-disk-1", 1)
	n.gives(2*e2e.MiB+528<<10, "volume_size_info", "tank:vm-102-disk-1")
	n.deactivate(disk, "exported")
	n.gives("tank:base-103-disk-0", "import", "/tmp/stream", "tank:base-103-disk-0", 0)
	r.reads(prefix+".base-103-disk-0", 1)
	n.sh("truncate -s 1M /tmp/stream")
	n.refuses("the stream ends after", "import", "/tmp/stream", "tank:vm-104-disk-0", 0)
	r.holds(prefix, "base-103-disk-0", "vm-102-disk-0", "vm-102-disk-1")
	pveEqual(t, n.sh("leftovers"), "")
}

// pveVMMigration moves a writer from one node to the other, with the calls of a live migration in their order.
func pveVMMigration(r *pveRig, source, target *pveNode, prefix string) {
	const disk = "tank:vm-300-disk-0"
	volume := prefix + ".vm-300-disk-0"
	path := source.activate(disk)
	source.sh("hold %s; start_writing %[1]s 0", path)
	target.do("guest", 300, source.name)

	// The first migration is canceled.
	target.activate(disk)
	source.sh("still_writing")
	target.refuses("which has its guest", "vdisk_free", disk)
	target.deactivate(disk)
	source.sh("still_writing")

	// The target has an old device of the old size.
	target.activate(disk)
	source.do("volume_resize", disk, 24*e2e.MiB, 1)
	target.activate(disk)
	pveEqual(r.t, target.sh("blockdev --getsize64 %s", path), 24*e2e.MiB)
	target.sh("hold %s", path)
	r.boundTo(volume, "one", "two")
	next := source.sh("stop_writing")
	target.sh("has_numbers %s %s; start_writing %[1]s %[2]s", path, next)
	target.do("guest", 300, target.name)
	source.sh("let_go")
	source.deactivate(disk)
	r.boundTo(volume, target.name)
	target.sh("n=$(stop_writing); let_go; has_numbers %s $n", path)
}

// pveVMLostNode freezes the node that has vm-300-disk-0 active, and recovers the guest on the other.
func pveVMLostNode(r *pveRig, lost, other *pveNode, prefix string) {
	const disk = "tank:vm-300-disk-0"
	t := r.t
	path := lost.activate(disk)
	unused := lost.alloc("tank", 300, nil, e2e.MiB)
	lost.activate(unused)
	lost.sh("put %s 0 snapshot; hold %[1]s", path)
	lost.do("volume_snapshot", disk, "good")
	lost.sh("put %s 0 lost", path)
	qemu := lastDescendant(t, lost.pid)
	e2e.Must(t, syscall.Kill(qemu, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(qemu, syscall.SIGCONT) }() // so that it can be ended

	other.do("guest", 300, other.name)
	other.sh("has %s 0 lost; put %[1]s 0 recovered", other.activate(disk))
	other.do("volume_snapshot_rollback", disk, "good")
	other.do("vdisk_free", unused)
	r.boundTo(prefix + ".vm-300-disk-0")

	e2e.Must(t, syscall.Kill(qemu, syscall.SIGCONT))
	lost.refuses("Input/output error", "sh", pveShell("put %s 0 late", path))
	lost.refuses("earlier binding", "activate_volumes", []string{disk})
	lost.sh("let_go")
	lost.sh("has %s 0 snapshot", lost.activate(disk))

	// A deactivation also removes the device of the deleted disk.
	lost.sh("await eval 'ashlar host list | grep -q \"disk-1.*revoked\"'")
	lost.deactivate(disk)
	pveEqual(t, lost.sh("leftovers"), "")
}
