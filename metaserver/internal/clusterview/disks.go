package clusterview

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Retired reports whether a chunkserver is intentionally down: it was drained or replaced, and no copyset has a peer on
// it.
func Retired(c topology.Chunkserver) bool {
	return !c.Up && c.Copysets == 0 && (c.Draining || c.Successor != 0)
}

// DeadDisk reports whether a disk no longer counts towards the capacity: it has failed or was replaced, its machine
// was removed, or its chunkserver is down and has no replicas.
func DeadDisk(c topology.Chunkserver) bool {
	downAndEmpty := !c.Up && !c.Silent && c.Copysets == 0
	return c.DiskError != "" || c.Successor != 0 || c.Orphaned || downAndEmpty
}

// Removable reports whether "chunkserver remove" accepts a chunkserver that is down.
func (p *View) Removable(c topology.Chunkserver) bool {
	return topology.Needed(c.ChunkserverRecord, p.Cluster.Placement.Copysets) == nil
}

// NeedDiskKey reports whether the disk key opens the disk of one of the chunkservers.
func NeedDiskKey(all []topology.Chunkserver) bool { return slices.ContainsFunc(all, usesDiskKey) }

func usesDiskKey(c topology.Chunkserver) bool {
	return c.Location != nil && recoverykey.OpensDisk(c.Location.Device)
}

// ReportedKeys returns the passphrases with which the machines open their disks.
func (p *View) ReportedKeys() auth.ReportedKeys {
	all := auth.ReportedKeys{}
	for _, r := range p.diskReports() {
		for _, d := range r.GetDisks() {
			if key := d.GetKey(); key.GetPassphraseId() != "" {
				all[key.GetUuid()] = key.GetPassphraseId()
			}
		}
	}
	return all
}

// LacksDiskKey reports whether a disk is known that none of the keys opens.
func (p *View) LacksDiskKey(keys recoverykey.DiskKeys) bool {
	reported := p.ReportedKeys()
	return keys == nil && NeedDiskKey(p.Cluster.Chunkservers) || reported.Opened(keys) < len(reported)
}

// DisksWithEarlierKeys lists the encrypted disks for which no disk agent confirms that only the current key opens them.
func (p *View) DisksWithEarlierKeys(keys recoverykey.DiskKeys, unsaved bool) (changes []*metav1.NeededChange) {
	if len(keys) < 2 {
		return nil
	}
	advice := "Encrypted disks that the old disk key may still open. Each gets the new key by itself, when it is mounted on a running machine. " +
		"Remove one that will not come back, and erase it if you have it."
	if unsaved {
		advice = "Encrypted disks that the old disk key may still open. They get the new key when you have written the recovery key file, " +
			"and verified a copy that is outside the cluster."
	}
	for _, c := range p.Cluster.Chunkservers {
		key := p.ReportedDisk(c).GetKey()
		if !usesDiskKey(c) || key.GetDiskKeysId() == keys.ID() {
			continue
		}
		subject := fmt.Sprintf("disk %d of %s", c.ID, c.Location.Machine)
		switch {
		case key == nil:
			subject += " (no disk agent reports it as mounted)"
		case key.GetError() != "":
			subject += " (" + key.GetError() + ")"
		}
		changes = append(changes, &metav1.NeededChange{Kind: "disk", Subject: subject, Advice: advice})
	}
	if unsaved && changes != nil {
		changes[len(changes)-1].Commands = []string{"ashlar metadata recovery-key FILE", "ashlar metadata recovery-key --verify FILE"}
	}
	return changes
}
