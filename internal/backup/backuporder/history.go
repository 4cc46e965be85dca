package backuporder

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Backup says where the backup of a volume comes from.
type Backup struct {
	Cluster, ID, Volume string
	// OriginCluster and OriginID name the backup from which the volume was last restored or promoted. They may be empty.
	OriginCluster, OriginID string
}

// String describes the history that ends with the backup, without its cluster.
func (b Backup) String() string {
	last := fmt.Sprintf("last backup %s@%s", b.Volume, b.ID)
	if b.OriginID == "" {
		return last + ", the original volume"
	}
	return fmt.Sprintf("%s, continued from backup %s of cluster %s", last, b.OriginID, b.OriginCluster)
}

// ChooseCluster is the advice in the error of CheckOneCluster.
const ChooseCluster = "Choose one with --cluster ID"

// CheckOneCluster returns an error that lists the choices unless all backups are of one cluster. subject names their volumes.
// own is the id of the cluster that asks, and may be empty.
func CheckOneCluster(backups []Backup, subject, own string) error {
	last := map[string]Backup{}
	for _, b := range backups {
		if b.ID > last[b.Cluster].ID {
			last[b.Cluster] = b
		}
	}
	if len(last) <= 1 {
		return nil
	}
	var choices strings.Builder
	for _, cluster := range slices.Sorted(maps.Keys(last)) {
		choices.WriteString("\n  " + cluster)
		if cluster == own {
			choices.WriteString(" (this cluster)")
		}
		choices.WriteString(": " + last[cluster].String())
	}
	return fmt.Errorf("several clusters have backups of %s, and each may have writes that the others lack. %s:%s",
		subject, ChooseCluster, choices.String())
}
