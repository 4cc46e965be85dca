package csicmd

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestRestoreBackup follows "Restore a backup" in docs/kubernetes.md.
func TestRestoreBackup(t *testing.T) {
	testenv.Slow(t)
	testRig(t, testcluster.Small(), "", func(r *rig) {
		id, content := r.written()
		name := r.show(id).GetName()
		r.run("repository add offsite $DIR/repository --key-file $DIR/key")
		r.run("volume snapshot default-schedule --selector csi.ashlar.dev/owner --every 1d --keep 7d --backup offsite")
		r.await("the first backup", func() bool { return strings.Contains(r.run("backup list"), name) })
		node := r.node("node-1")
		attach := func(id string) {
			reply := result(r, r.ControllerPublishVolume, node.request(id, csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER))
			if !r.open(node, id, reply)() {
				r.t.Errorf("the node cannot log in to volume %s", id)
			}
			result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id})
			r.reads(id, mib, content)
		}

		r.run("backup restore %s@latest --to k8s-recovered --wait", name)
		attach(hex.EncodeToString(result(r, r.cluster.Admin.ShowVolume, &metav1.ShowVolumeRequest{Name: "k8s-recovered"}).GetNaa()))
		r.run("volume delete k8s-recovered --now")

		r.run("backup verify %s@latest --data --wait", name)
		r.script.Must("wait ashlar volume delete %s --now --with-snapshots", name)
		r.run("backup restore %s@latest --keep-identity --wait", name)
		attach(id)
		says(r.t, r.run("volume snapshot schedule"), name+" (default)")
		r.await("the driver deletes the volume", func() bool {
			_, err := r.DeleteVolume(r.t.Context(), &csi.DeleteVolumeRequest{VolumeId: id}) // refused during a backup
			return err == nil
		})
	})
}
