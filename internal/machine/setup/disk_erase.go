package setup

import (
	"bytes"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// eraseRemoved deletes the data of removed chunkservers in directories that are mounted.
func eraseRemoved(dirs []string, cluster *metav1.CheckJoinReply, note func(format string, args ...any)) error {
	for _, dir := range dirs {
		note("Deleting the data of the removed chunkserver in %s", dir)
		err := disks.Erase(dir, func(o chunkserver.DirOwner) bool { // the check of a device has not replayed its log
			return bytes.Equal(o.Cluster[:], cluster.GetClusterId()) && slices.Contains(cluster.GetRemovedChunkservers(), uint64(o.ID))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// findRemoved looks for the data of removed chunkservers on the new disks, and fails unless it may be erased. If the
// cluster has not responded, such a chunkserver is refused when it starts.
func (a *diskAddition) findRemoved(erase bool) (err error) {
	if !slices.ContainsFunc(a.plan.Disks, func(d disks.Planned) bool {
		return d.Chunkserver != 0 && findChunkserver(a.status, d.Chunkserver) == nil
	}) {
		return nil
	}
	if a.membershipErr != nil && erase {
		return fmt.Errorf("nothing was erased, because the cluster has not said which chunkservers it has removed: %w", callError(a.membershipErr))
	}
	a.erase, err = removedDisks(a.plan, a.membership, erase)
	for i := range a.plan.Disks {
		if d := &a.plan.Disks[i]; slices.Contains(a.erase, d.Dir) {
			d.Chunkserver = 0
		}
	}
	return err
}
