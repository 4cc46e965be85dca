package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// addDiskKey adds the alarms about the disk key to the status.
func (p *cluster) addDiskKey(out *metav1.ClusterStatusReply, c *auth.Credentials) {
	switch keys, unsaved := c.DiskKeys(); {
	case p.LacksDiskKey(keys):
		p.addAlarms(out, []alarm.Alarm{alarm.DiskKeyMissing.Raise(alarm.With{})})
	case unsaved:
		p.addAlarms(out, []alarm.Alarm{alarm.DiskKeyUnsaved.Raise(alarm.With{})})
	}
}

// encryptionProblems raises an alarm for each pool with both encrypted and plain disks.
func (p *problems) encryptionProblems() {
	encrypted := map[string]bool{}
	plain := map[string][]layout.ChunkserverID{}
	for _, c := range p.Cluster.Chunkservers {
		switch {
		case c.Location == nil:
		case c.Location.Encrypted:
			encrypted[c.Pool] = true
		default:
			plain[c.Pool] = append(plain[c.Pool], c.ID)
		}
	}
	for _, pool := range p.Cluster.Pools {
		if ids := plain[pool.Name]; len(ids) > 0 && encrypted[pool.Name] {
			disks := format.Enumerate(p.diskTitles(ascending(ids)), titleNamesMax) + one(len(ids), " is", " are")
			p.raise(alarm.PoolPartlyEncrypted, alarm.With{"pool": action.Name(pool.Name), "disks": disks})
		}
	}
}
