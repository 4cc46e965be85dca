//go:build e2e

package platforms

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestProxmox runs the Proxmox VE storage plugin in taint mode on this machine, for everything that needs no device.
func TestProxmox(t *testing.T) {
	r := newPVERig(t, cluster.Options{}, "--quota", "1G")
	n := r.node("one")
	prefix := pveConfiguration(r, n)
	pveDisks(r, n, prefix)
	pveSnapshots(r, n, prefix)
	pveLeftoverBindings(r, n, prefix)
	pveIsolation(r, n, prefix)

	metaserver := r.cl.Roles("metaserver")[0]
	e2e.Must(t, r.cl.Signal(metaserver, syscall.SIGSTOP))
	defer func() { e2e.Must(t, r.cl.Signal(metaserver, syscall.SIGCONT)) }()
	began := time.Now()
	status, warnings := n.status("tank")
	if fmt.Sprint(status["active"]) != "0" || !strings.Contains(warnings, "the ashlar cluster does not respond") ||
		!strings.Contains(warnings, r.cl.Meta[0]) || time.Since(began) > 10*time.Second {
		t.Errorf("status after %v: %v, %s", time.Since(began), status, warnings)
	}
	n.refuses("the ashlar cluster does not respond", "volume_size_info", "tank:vm-100-disk-0", 1)
	n.gives("/dev/ashlar/tank/vm-100-disk-0", "path", "tank:vm-100-disk-0")
	n.deactivate("tank:vm-100-disk-0")
	pveHangingProgram(r, n)
}

// pveHangingProgram replaces ashlar with a program that does not end. The node must kill it, and report the storage as inactive.
func pveHangingProgram(r *pveRig, n *pveNode) {
	program := filepath.Join(r.dir, "ashlar")
	e2e.Must(r.t, os.Remove(program))
	e2e.Must(r.t, os.WriteFile(program, []byte("#!/bin/sh\nexec sleep 60\n"), 0o755))
	began := time.Now()
	status, warnings := n.status("tank")
	if fmt.Sprint(status["active"]) != "0" || !strings.Contains(warnings, "got timeout") || time.Since(began) > 30*time.Second {
		r.t.Errorf("status after %v: %v, %s", time.Since(began), status, warnings)
	}
}

// pveConfiguration adds the storage tank, and returns its prefix.
func pveConfiguration(r *pveRig, n *pveNode) string {
	t := r.t
	file := filepath.Join(n.root, "tokens", "tank.token")
	for version, want := range map[int]int{11: 11, 15: 15, 16: 15} {
		n.gives(want, "api", version)
	}
	viewer := r.run("user create viewer --role viewer")
	for message, options := range map[string]pveOptions{
		"specify --keyring FILE":       {},
		"a token begins with":          {"keyring": "secret"},
		"--role operator":              {"keyring": viewer},
		`pool "fast"`:                  {"keyring": r.token, "pool": "fast"},
		`limited to the prefix "pve-"`: {"keyring": r.token, "ashlar-prefix": "other"},
	} {
		options["type"], options["storage"] = "ashlar", "tank"
		n.refuses(message, "create", options)
		if _, err := os.Stat(file); err == nil {
			t.Fatalf("%s: the token was stored", message)
		}
	}
	prefix := n.add("tank", r.token, "")
	n.refuses("--role operator", "update", pveOptions{"storage": "tank", "keyring": viewer})
	n.refuses(`pool "fast"`, "update", pveOptions{"storage": "tank", "pool": "fast"})
	n.lists("tank", nil)

	r.token = r.run("user create pve --role operator --replace")
	n.refuses("pvesm set tank --keyring FILE", "vdisk_list", "tank")
	n.do("update", pveOptions{"storage": "tank", "keyring": r.token})
	info, err := os.Stat(file)
	e2e.Must(t, err)
	config := n.do("config_text").(string)
	if info.Mode().Perm() != 0o600 || !strings.HasPrefix(prefix, "pve-tank-") || strings.Contains(config, r.token[:40]) ||
		!strings.Contains(config, prefix) {
		t.Fatalf("token file %v, prefix %s, storage.cfg:\n%s", info.Mode(), prefix, config)
	}
	return prefix
}

func pveDisks(r *pveRig, n *pveNode, prefix string) {
	t := r.t
	pveEqual(t, n.alloc("tank", 100, nil, 8*e2e.MiB), "tank:vm-100-disk-0")
	pveEqual(t, n.alloc("tank", 100, nil, 528<<10), "tank:vm-100-disk-1")
	pveEqual(t, n.alloc("tank", 1000, "vm-1000-state-monday", e2e.MiB), "tank:vm-1000-state-monday")
	n.alloc("tank", 1000, "vm-1000-fleece-0", e2e.MiB)
	n.refuses("disk vm-100-disk-0 already exists", "vdisk_alloc", "tank", 100, "raw", "vm-100-disk-0", 1024)
	n.refuses("use vm-100-", "vdisk_alloc", "tank", 100, "raw", "vm-101-disk-0", 1024)
	n.refuses("use vm-100-", "vdisk_alloc", "tank", 100, "raw", "vm-100-a.vm-1-disk-0", 1024)
	n.refuses("only the format raw", "vdisk_alloc", "tank", 100, "qcow2", nil, 1024)
	n.refuses("quota", "vdisk_alloc", "tank", 100, "raw", nil, 1<<20)
	n.refuses("not the name of a disk", "path", "tank:../vm-100-disk-0")
	n.lists("tank", []string{"vm-100-disk-0", "vm-100-disk-1"}, 100)
	n.lists("tank", []string{"vm-100-disk-1"}, nil, []string{"tank:vm-100-disk-1"})
	pveEqual(t, n.try("path", "tank:vm-100-disk-0", "monday").Result, []any{"/dev/ashlar/tank/vm-100-disk-0@monday", 100, "images"})
	pveEqual(t, n.try("volume_size_info", "tank:vm-100-disk-1").Result[:3], []any{528 << 10, "raw", 0})
	status, _ := n.status("tank")
	const used = 10*e2e.MiB + 528<<10
	pveEqual(t, []any{status["total"], status["used"], status["active"], status["shared"]}, []any{1 << 30, used, 1, 1})

	n.do("volume_resize", "tank:vm-100-disk-1", 2*e2e.MiB, 0)
	n.do("volume_resize", "tank:vm-100-disk-1", 2*e2e.MiB, 0)
	n.refuses("shrink", "volume_resize", "tank:vm-100-disk-1", e2e.MiB, 0)
	n.gives("tank:vm-101-disk-0", "rename_volume", "tank:vm-100-disk-1", 101)
	n.gives(2*e2e.MiB, "volume_size_info", "tank:vm-101-disk-0")
	n.refuses("already exists", "rename_volume", "tank:vm-101-disk-0", 100, "vm-100-disk-0")
	n.refuses("disk vm-100-disk-1 does not exist", "volume_size_info", "tank:vm-100-disk-1")
	for _, disk := range []string{"vm-101-disk-0", "vm-101-disk-0", "vm-1000-state-monday", "vm-1000-fleece-0"} {
		n.do("vdisk_free", "tank:"+disk)
	}
	if trash := r.run("volume list --deleted"); strings.Contains(trash, "fleece") {
		t.Fatalf("the trash has a backup's scratch disk:\n%s", trash)
	}
	r.run("volume undelete %s.vm-101-disk-0", prefix)
	n.lists("tank", []string{"vm-100-disk-0", "vm-101-disk-0"})
	n.do("vdisk_free", "tank:vm-101-disk-0")
}

func (r *pveRig) write(volume string, n uint32) {
	r.t.Helper()
	r.use(volume, func(v *e2e.Volume) {
		e2e.Must(r.t, e2e.Retry(func() error { return v.Session.Write(r.t.Context(), 0, 512, e2e.Piece(n)) }))
	})
}

func (r *pveRig) reads(volume string, n uint32) {
	r.t.Helper()
	r.use(volume, func(v *e2e.Volume) {
		got := make([]byte, e2e.PieceLen)
		e2e.Must(r.t, e2e.Retry(func() error { return v.Session.Read(r.t.Context(), 0, 512, got) }))
		if !bytes.Equal(got, e2e.Piece(n)) {
			r.t.Fatalf("volume %s does not have piece %d", volume, n)
		}
	})
}

// pveSnapshots also covers templates, and what an interrupted rollback or conversion leaves behind.
func pveSnapshots(r *pveRig, n *pveNode, prefix string) {
	const disk, base = "tank:vm-100-disk-0", "tank:base-100-disk-0"
	volume := prefix + ".vm-100-disk-0"
	r.write(volume, 1)
	n.do("volume_snapshot", disk, "monday")
	n.refuses("already has a snapshot monday", "volume_snapshot", disk, "monday")
	r.write(volume, 2)
	r.run("volume snapshot create %s --name tuesday", volume)
	n.refuses("has no snapshot tuesday", "volume_rollback_is_possible", disk, "tuesday")
	n.do("volume_snapshot_delete", disk, "tuesday")
	r.run("volume snapshot create %s --name pve-before-rollback", volume)
	r.run("volume snapshot create %s --name pve-template", volume)
	n.do("volume_snapshot_rollback", disk, "monday")
	if list := r.run("volume snapshot list"); !strings.Contains(list, "tuesday") || strings.Contains(list, "before-rollback") {
		r.t.Fatalf("snapshots after a rollback:\n%s", list)
	}
	n.gives("tank:vm-200-disk-0", "vdisk_clone", disk, 200, "monday")
	n.do("volume_snapshot_delete", disk, "monday")

	n.gives(nil, "volume_has_feature", "clone", disk)
	n.refuses("does not belong to a template", "vdisk_clone", disk, 200)
	n.gives(base, "vdisk_create_base", disk)
	n.gives(base, "vdisk_create_base", disk)
	n.gives(1, "volume_has_feature", "clone", base)
	n.gives("tank:vm-200-disk-1", "vdisk_clone", base, 200)
	n.refuses("read-only", "volume_resize", base, 16*e2e.MiB, 0)
	n.refuses("disk base-100-disk-0 already exists", "vdisk_alloc", "tank", 100, "raw", "vm-100-disk-0", 1024)
	pveEqual(r.t, n.alloc("tank", 100, nil, e2e.MiB), "tank:vm-100-disk-1")
	n.do("vdisk_free", base)
	r.reads(prefix+".vm-200-disk-0", 1)
	r.reads(prefix+".vm-200-disk-1", 1)
}

// pveLeftoverBindings checks which bindings of other hosts prevent a rollback and a deletion.
func pveLeftoverBindings(r *pveRig, n *pveNode, prefix string) {
	const disk = "tank:vm-100-disk-1"
	volume := prefix + ".vm-100-disk-1"
	bind := func(host, note string) {
		_, err := r.root.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{Volume: volume, Host: host, Shared: true, Note: note})
		e2e.Must(r.t, err)
	}
	n.do("volume_snapshot", disk, "monday")
	bind("two", "Proxmox VE storage "+prefix)
	bind("backup", "")
	n.refuses("bound to backup, and not by this storage", "volume_rollback_is_possible", disk, "monday")
	n.refuses("bound to backup, and not by this storage", "vdisk_free", disk)
	r.run("volume unbind --yes %s --from backup", volume)
	n.do("guest", 100, "two")
	n.refuses("active on node two, which has its guest", "vdisk_free", disk)
	r.boundTo(volume, "two")
	n.do("guest", 100, "one")
	n.do("volume_snapshot_rollback", disk, "monday")
	r.boundTo(volume)
	bind("two", "Proxmox VE storage "+prefix)
	n.do("vdisk_free", disk)
	r.holds(prefix, "vm-200-disk-0", "vm-200-disk-1")
}

// pveIsolation adds storages with the same token: in another cluster with the same ID, and with a prefix that begins with tank's.
func pveIsolation(r *pveRig, n *pveNode, prefix string) {
	n.refuses("storage 'tank' already has", "create",
		pveOptions{"type": "ashlar", "storage": "copy", "keyring": r.token, "ashlar-prefix": prefix})
	other := r.node("one")
	for storage, given := range map[string]string{"tank": "", "longer": prefix + ".vm-200-disk-0"} {
		own := other.add(storage, r.token, given)
		other.lists(storage, nil)
		other.do("vdisk_free", storage+":vm-200-disk-1")
		pveEqual(r.t, other.alloc(storage, 200, nil, e2e.MiB), storage+":vm-200-disk-0")
		other.do("delete", pveOptions{"storage": storage})
		r.holds(own, "vm-200-disk-0")
	}
	n.lists("tank", []string{"vm-200-disk-0", "vm-200-disk-1"})
	if tokens, err := os.ReadDir(filepath.Join(other.root, "tokens")); err != nil || len(tokens) > 0 {
		r.t.Fatalf("tokens of removed storages: %v, %v", tokens, err)
	}
	other.add("again", r.token, prefix) // as after a new installation
	other.lists("again", []string{"vm-200-disk-0", "vm-200-disk-1"})
}

// TestProxmoxRepeatedRollbacks takes a snapshot and rolls back to it more often than a chain of bases can be long, with a
// metaserver failover in between. The snapshots must remain usable for clones.
func TestProxmoxRepeatedRollbacks(t *testing.T) {
	r := newPVERig(t, cluster.Options{Metaservers: 2})
	n := r.node("one")
	prefix := n.add("tank", r.token, "")
	disk := n.alloc("tank", 100, nil, 8*e2e.MiB)
	volume := prefix + ".vm-100-disk-0"
	for i := range uint32(36) {
		name := fmt.Sprint("s", i)
		r.write(volume, i)
		n.do("volume_snapshot", disk, name)
		r.write(volume, 1000)
		if i == 10 || i == 20 { // one of them is the active one
			role := r.cl.Roles("metaserver")[i/10-1]
			e2e.Must(t, r.cl.Kill(role))
			n.do("volume_snapshot_rollback", disk, name)
			e2e.Must(t, r.cl.StartRole(t.Context(), role))
		} else {
			n.do("volume_snapshot_rollback", disk, name)
		}
		r.reads(volume, i)
		e2e.Eventually(t, "a flatten has finished", func() bool {
			v, err := r.root.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: volume})
			return err == nil && v.GetWork() == nil
		})
		n.do("vdisk_free", n.do("vdisk_clone", disk, 200, name))
	}
}

// TestProxmoxFullPool fills the pool. What needs space must fail clearly, and a rollback and a deletion must work.
func TestProxmoxFullPool(t *testing.T) {
	dir := e2e.ClusterDir(t)
	for i := range 3 {
		e2e.MountDisk(t, filepath.Join(dir, fmt.Sprint("chunkserver-", i+1)))
	}
	r := newPVERig(t, cluster.Options{Dir: dir, Env: slices.Clone(e2e.SmallDisk)})
	n := r.node("one")
	prefix := n.add("tank", r.token, "")
	disk := n.alloc("tank", 100, nil, 1024*e2e.MiB)
	volume := prefix + ".vm-100-disk-0"
	r.write(volume, 7)
	n.do("volume_snapshot", disk, "empty")
	r.use(volume, func(v *e2e.Volume) {
		var err error
		for i := uint32(0); err == nil; i++ {
			err = e2e.Retry(func() error { return v.Session.Write(t.Context(), uint64(i)*e2e.PieceLen/512, 512, e2e.Piece(i)) })
		}
		if !e2e.IsFull(err) {
			t.Fatal(err)
		}
	})
	full := func() bool {
		status, _ := n.status("tank")
		return fmt.Sprintf("%v %v", status["active"], status["avail"]) == "1 0" && status["used"] == status["total"]
	}
	e2e.Eventually(t, "the storage is full", full)
	n.refuses("free space", "vdisk_alloc", "tank", 100, "raw", nil, 1024)
	n.refuses("free space", "volume_resize", disk, 2048*e2e.MiB, 0)
	n.do("volume_snapshot", disk, "full") // it takes no space
	n.do("volume_snapshot_delete", disk, "full")
	r.holds(prefix, "vm-100-disk-0")
	n.do("volume_snapshot_rollback", disk, "empty")
	r.reads(volume, 7)
	n.do("vdisk_free", disk)
	r.run("volume purge %s.vm-100-disk-0", prefix) // no write is waiting for the space
	e2e.Eventually(t, "the space is free again", func() bool { return n.try("vdisk_alloc", "tank", 100, "raw", nil, 1024).Error == "" })
}
