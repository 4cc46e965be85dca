//go:build e2e

package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestVolumes follows volumes from their claims to their deletion. Each step builds on the previous ones.
func TestVolumes(t *testing.T) {
	explainFailure(t)
	// The classes exist before the resizer starts, because it never retries a claim whose class it had not seen yet.
	kubectl(t, "apply", "-f", examples+"limits.yaml")
	s := story{sums: map[place]string{}}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"OpenShift", openShiftGrants},
		{"Install", func(t *testing.T) { installChart(t, "--wait") }},
		{"HelmTest", helmTest},
		{"Write", s.write},
		{"Expand", s.expand},
		{"AttributesClass", changeLimits},
		{"SnapshotRestoreClone", s.copy},
		{"DriverRestart", s.restartDriver},
		{"PostgreSQL", postgreSQL},
		{"Reboot", func(t *testing.T) { s.reboot(t, "systemctl --no-block reboot") }},
		{"PowerCut", func(t *testing.T) {
			s.reboot(t, "systemd-run --quiet --on-active=1 sh -c 'echo b >/proc/sysrq-trigger'")
		}},
		{"Delete", s.delete},
		{"NothingLeft", nothingLeft},
		{"Uninstall", uninstall},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

// place is a file or a device in a pod.
type place struct{ pod, path string }

var (
	ext4File = place{"writer", "/ext4/file"}
	xfsFile  = place{"writer", "/xfs/file"}
	rawDisk  = place{"disk", "/dev/ashlar"}
)

// story remembers the checksum of the first 4 MiB of each place.
type story struct{ sums map[place]string }

// fill writes new random data to the places.
func (s story) fill(t *testing.T, places ...place) {
	t.Helper()
	for _, p := range places {
		s.sums[p] = inPod(t, p.pod, "head -c 4194304 /dev/urandom >/dev/shm/data; "+
			"dd if=/dev/shm/data of="+p.path+" bs=1M conv=notrunc,fsync; sync "+p.path[:strings.LastIndex(p.path, "/")]+"; md5sum </dev/shm/data")
	}
}

// check reads all places, past the page cache.
func (s story) check(t *testing.T) {
	t.Helper()
	for p, want := range s.sums {
		if got := inPod(t, p.pod, "dd if="+p.path+" bs=1M count=4 iflag=direct | md5sum"); got != want {
			t.Fatalf("%s in the pod %s has the checksum %q, want %q", p.path, p.pod, got, want)
		}
	}
}

// pod returns the manifest of an idle pod that mounts each claim at /CLAIM.
func pod(name string, claims ...string) string {
	var mounts, volumes []string
	for _, c := range claims {
		mounts = append(mounts, fmt.Sprintf("{name: %s, mountPath: /%[1]s}", c))
		volumes = append(volumes, fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}}", c))
	}
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  containers: [{name: shell, image: "localhost/busybox:test", volumeMounts: [%s]}]
  volumes: [%s]`, name, strings.Join(mounts, ", "), strings.Join(volumes, ", "))
}

func fromSnapshot(name string) string {
	return "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: " + name + "}"
}

func helmTest(t *testing.T) {
	if out := helm(t, "test", release); !regexp.MustCompile(`Phase:\s+Succeeded`).MatchString(out) {
		t.Fatalf("helm ran no test:\n%s", out)
	}
	nothingLeft(t)
}

func (s story) write(t *testing.T) {
	block, err := os.ReadFile(examples + "block.yaml")
	if err != nil {
		t.Fatal(err)
	}
	busybox := strings.NewReplacer("docker.io/library/debian:12", "localhost/busybox:test", "[sleep,", "[/bin/busybox, sleep,")
	apply(t, `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: xfs}
provisioner: csi.ashlar.dev
allowVolumeExpansion: true
parameters: {csi.storage.k8s.io/fstype: xfs, blockSize: "4096"}`,
		claim("ext4", "ashlar", "128Mi"), claim("xfs", "xfs", "320Mi"), pod("writer", "ext4", "xfs"), busybox.Replace(string(block)))
	await(t, "condition=Ready", "pod/writer", "pod/disk")
	s.fill(t, ext4File, xfsFile, rawDisk)
	s.check(t)

	for _, name := range []string{"ext4", "xfs", "disk"} {
		v := volumeOf(t, name)
		if v.Labels["claim"] != name || v.Labels["namespace"] != "default" || len(v.Bindings) != 1 || v.Bindings[0].Host != "node-1" {
			t.Errorf("the volume of the claim %s: %+v", name, v)
		}
		awaitPaths(t, v)
	}
	for _, name := range []string{"ext4", "xfs"} {
		if mount := inPod(t, "writer", "grep ' /"+name+" ' /proc/mounts"); !regexp.MustCompile(`^/dev/(mapper/|dm-)\S+ \S+ ` + name).MatchString(mount) {
			t.Errorf("want %s on a multipath device: %s", name, mount)
		}
	}
	// An empty list at the end proves something only if the same script finds something now.
	for name, script := range traces {
		if onNode(t, script) == "" {
			t.Errorf("the node has no %s while volumes are attached", name)
		}
	}
}

// awaitPaths waits until the volume's map has a working path to each gateway.
func awaitPaths(t *testing.T, v volume) {
	t.Helper()
	eventually(t, func() error {
		if out := onNode(t, "multipathd show paths raw format '%w %t %T'"); strings.Count(out, v.NAA+" active ready") != 2 {
			return fmt.Errorf("%s does not have two paths:\n%s", v.NAA, out)
		}
		return nil
	})
}

func resize(t *testing.T, claim, size string) {
	t.Helper()
	kubectl(t, "patch", "pvc", claim, "-p", `{"spec": {"resources": {"requests": {"storage": "`+size+`"}}}}`)
}

// containerIDs changes when a container of the pods restarts.
func containerIDs(t *testing.T) string {
	t.Helper()
	return kubectl(t, "get", "pods", "-o", "jsonpath={..containerID}")
}

func (s story) expand(t *testing.T) {
	before := containerIDs(t)
	sizes := map[string]string{"ext4": "1Gi", "xfs": "1Gi", "disk": "2Gi"}
	for name, size := range sizes {
		resize(t, name, size)
	}
	for name, size := range sizes {
		await(t, "jsonpath={.status.capacity.storage}="+size, "pvc/"+name)
	}
	for _, name := range []string{"ext4", "xfs"} {
		// This is more than the volume had before.
		inPod(t, "writer", "fallocate -l 800M /"+name+"/large; rm /"+name+"/large")
	}
	if size := inPod(t, "disk", "blockdev --getsize64 /dev/ashlar"); size != strconv.Itoa(2<<30) {
		t.Fatalf("the device has %s bytes, want 2 GiB", size)
	}
	last := inPod(t, "disk", "dd if=/dev/shm/data of=/dev/ashlar bs=1M seek=2044 conv=fsync; dd if=/dev/ashlar bs=1M skip=2044 iflag=direct | md5sum")
	if last != s.sums[rawDisk] {
		t.Fatal("the end of the enlarged device returned other data than was written")
	}
	s.check(t)
	if containerIDs(t) != before {
		t.Fatal("a container restarted during the expansion")
	}
}

func changeLimits(t *testing.T) {
	for _, c := range []struct {
		class string
		iops  int
	}{{"ashlar-limited", 5000}, {"ashlar-unlimited", 0}} {
		kubectl(t, "patch", "pvc", "ext4", "-p", `{"spec": {"volumeAttributesClassName": "`+c.class+`"}}`)
		await(t, "jsonpath={.status.currentVolumeAttributesClassName}="+c.class, "pvc/ext4")
		if got := volumeOf(t, "ext4").Limit.IOPS; got != c.iops {
			t.Fatalf("with the class %s the limit is %d IOPS, want %d", c.class, got, c.iops)
		}
	}
}

// copy takes a snapshot, a group snapshot and a clone, each of different data, and mounts the copies beside their sources.
func (s story) copy(t *testing.T) {
	apply(t, `apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: first}
spec: {volumeSnapshotClassName: ashlar, source: {persistentVolumeClaimName: ext4}}`)
	await(t, "jsonpath={.status.readyToUse}=true", "volumesnapshot/first")
	s.sums[place{"reader", "/restored/file"}] = s.sums[ext4File]
	s.fill(t, ext4File)

	kubectl(t, "label", "pvc", "ext4", "xfs", "group=shop")
	kubectl(t, "apply", "-f", examples+"group-snapshot.yaml")
	await(t, "jsonpath={.status.readyToUse}=true", "volumegroupsnapshot/shop-1")
	s.sums[place{"reader", "/group-ext4/file"}], s.sums[place{"reader", "/group-xfs/file"}] = s.sums[ext4File], s.sums[xfsFile]
	s.fill(t, ext4File, xfsFile)

	apply(t, claim("clone", "xfs", "1Gi", "dataSource: {kind: PersistentVolumeClaim, name: xfs}"))
	await(t, "jsonpath={.status.phase}=Bound", "pvc/clone")
	s.sums[place{"reader", "/clone/file"}] = s.sums[xfsFile]
	s.fill(t, xfsFile)

	apply(t, claim("restored", "ashlar", "2Gi", fromSnapshot("first")),
		claim("group-ext4", "ashlar", "1Gi", fromSnapshot(member(t, "ext4"))), claim("group-xfs", "xfs", "1Gi", fromSnapshot(member(t, "xfs"))),
		pod("reader", "restored", "clone", "group-ext4", "group-xfs"))
	await(t, "condition=Ready", "pod/reader")
	s.check(t)
	inPod(t, "reader", "fallocate -l 1500M /restored/large; rm /restored/large") // the claim is larger than its snapshot
	s.fill(t, place{"reader", "/restored/file"}, place{"reader", "/clone/file"})
	s.check(t)
}

// member returns the name of the claim's snapshot in the group snapshot.
func member(t *testing.T, claim string) string {
	t.Helper()
	filter := `.items[?(@.status.volumeGroupSnapshotName=="shop-1")]`
	members := kubectl(t, "get", "volumesnapshot", "-o", "jsonpath={range "+filter+"}{.spec.source.persistentVolumeClaimName}={.metadata.name} {end}")
	for m := range strings.FieldsSeq(members) {
		if name, ok := strings.CutPrefix(m, claim+"="); ok {
			return name
		}
	}
	t.Fatalf("the group snapshot has no member for %s: %s", claim, members)
	return ""
}

// restartDriver replaces the node's driver pod, as an upgrade does. The volumes must stay usable.
func (s story) restartDriver(t *testing.T) {
	kubectl(t, "delete", "pod", "reader")
	kubectl(t, "delete", "pvc", "group-ext4", "group-xfs", "--wait=false")
	for p := range s.sums {
		if p.pod == "reader" {
			delete(s.sums, p)
		}
	}
	before := containerIDs(t)
	kubectl(t, "-n", namespace, "delete", "pod", "--selector", "app.kubernetes.io/component=node")
	s.fill(t, ext4File, rawDisk)
	kubectl(t, "-n", namespace, "rollout", "status", "daemonset/"+release+"-node", "--timeout", waitMax.String())
	s.check(t)
	if containerIDs(t) != before {
		t.Fatal("a container restarted with the driver")
	}
}

// psql runs a statement in the example's database, and repeats it until the server accepts it.
func psql(t *testing.T, statement string) (out string) {
	t.Helper()
	eventually(t, func() (err error) {
		out, err = try("", "kubectl", "exec", "deployment/postgres", "--", "psql", "-U", "postgres", "-tAc", statement)
		return err
	})
	return out
}

// checkRows checks that the table has the numbers from 1 to n.
func checkRows(t *testing.T, n int) {
	t.Helper()
	if got, want := psql(t, "select count(*), sum(n) from numbers where sum = md5(n::text)"), fmt.Sprintf("%d|%d", n, n*(n+1)/2); got != want {
		t.Fatalf("the count and the sum of the rows are %s, want %s", got, want)
	}
}

func addRows(t *testing.T, from, to int) {
	t.Helper()
	psql(t, fmt.Sprintf("insert into numbers select n, md5(n::text) from generate_series(%d, %d) n on conflict do nothing", from, to))
}

// postgreSQL runs the examples of docs/kubernetes.md, and then the database on the clone and on the restored snapshot.
func postgreSQL(t *testing.T) {
	ready := func() { kubectl(t, "rollout", "status", "deployment/postgres", "--timeout", waitMax.String()) }
	kubectl(t, "create", "secret", "generic", "postgres", "--from-literal", "password=example")
	kubectl(t, "apply", "-f", examples+"postgres.yaml")
	kubectl(t, "patch", "deployment", "postgres", "-p", `{"spec": {"progressDeadlineSeconds": 3600}}`)
	ready()
	psql(t, "create table if not exists numbers (n int primary key, sum text)")
	addRows(t, 1, 1000)
	resize(t, "postgres", "2Gi")
	await(t, "jsonpath={.status.capacity.storage}=2Gi", "pvc/postgres")
	kubectl(t, "apply", "-f", examples+"snapshot.yaml")
	await(t, "jsonpath={.status.readyToUse}=true", "volumesnapshot/postgres-1")
	addRows(t, 1001, 2000)
	kubectl(t, "apply", "-f", examples+"clone.yaml", "-f", examples+"restore.yaml")
	await(t, "jsonpath={.status.phase}=Bound", "pvc/postgres-clone", "pvc/postgres-restored")
	addRows(t, 2001, 3000)
	checkRows(t, 3000)
	for _, c := range []struct {
		claim string
		rows  int
	}{{"postgres-clone", 2000}, {"postgres-restored", 1000}} {
		kubectl(t, "patch", "deployment", "postgres", "-p",
			`{"spec": {"template": {"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "`+c.claim+`"}}]}}}}`)
		ready()
		checkRows(t, c.rows)
	}
}

// reboot restarts the node with the command. The pods must return with all that they have written.
func (s story) reboot(t *testing.T, command string) {
	rows, err := strconv.Atoi(psql(t, "select count(*) from numbers"))
	if err != nil {
		t.Fatal(err)
	}
	addRows(t, rows+1, rows+1000)
	s.fill(t, ext4File, xfsFile, rawDisk)
	boot := field(t, "node/node-1", ".status.nodeInfo.bootID")
	if _, err := tryOnNode(command); err != nil {
		t.Log(err) // the reboot can overtake the response
	}
	eventually(t, func() error {
		if field(t, "node/node-1", ".status.nodeInfo.bootID") == boot {
			return errors.New("the node has not restarted")
		}
		return nil
	})
	for _, name := range []string{"writer", "disk"} {
		eventually(t, func() error {
			_, err := try("", "kubectl", "exec", name, "--", "/bin/busybox", "true")
			return err
		})
	}
	s.check(t)
	checkRows(t, rows+1000)
	for _, name := range []string{"ext4", "xfs", "disk", "postgres-restored"} {
		awaitPaths(t, volumeOf(t, name))
	}
	s.fill(t, ext4File, xfsFile, rawDisk)
	s.check(t)
}

// delete removes the claims before their snapshots, which must remain usable.
func (s story) delete(t *testing.T) {
	apply(t, `apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: last}
spec: {volumeSnapshotClassName: ashlar, source: {persistentVolumeClaimName: ext4}}`)
	await(t, "jsonpath={.status.readyToUse}=true", "volumesnapshot/last")
	kubectl(t, "delete", "deployment,pod,pvc", "--all")
	eventually(t, func() error {
		if out := kubectl(t, "get", "pv", "-o", "name"); out != "" {
			return fmt.Errorf("not deleted:\n%s", out)
		}
		return nil
	})

	apply(t, claim("late", "ashlar", "1Gi", fromSnapshot("last")), pod("late", "late"))
	await(t, "condition=Ready", "pod/late")
	story{sums: map[place]string{{"late", "/late/file"}: s.sums[ext4File]}}.check(t)
	kubectl(t, "delete", "volumegroupsnapshot", "--all")
	kubectl(t, "delete", "volumesnapshot,pod,pvc", "--all")
}

func nothingLeft(t *testing.T) {
	for _, left := range []func(*testing.T) error{leftInKubernetes, leftInAshlar, leftOnNode} {
		eventually(t, func() error { return left(t) })
	}
}

func uninstall(t *testing.T) {
	helm(t, "uninstall", release, "--wait")
	eventually(t, func() error {
		kinds := "pod,csidriver,storageclass,volumesnapshotclass,volumegroupsnapshotclass,clusterrole,clusterrolebinding"
		left := kubectl(t, "get", "-A", kinds, "--selector", "app.kubernetes.io/instance="+release, "-o", "name")
		left += field(t, "csinode/node-1", ".spec.drivers[*].name")
		if left != "" {
			return fmt.Errorf("left after the uninstallation:\n%s", left)
		}
		return nil
	})
}
