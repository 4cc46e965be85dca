package restores

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// salvageCall is the call id of the snapshots that keepBeforeSalvage has kept.
// This is hidden state: see metaserver/DESIGN.md.
const salvageCall = "before a salvage"

// crossesSalvage reports whether the followed cluster has salvaged a volume between the standby's content and a backup.
func (s *standby) crossesSalvage(group []*metav1.VolumeBackup) bool {
	return slices.ContainsFunc(s.Members, func(b member) bool {
		return b.Applied.Backup.Cluster == s.Cluster && b.Applied.Backup.ID < backupOf(group, b.Family).GetAfterSalvage()
	})
}

// keepBeforeSalvage adds to x that the content of a standby stays in ordinary snapshots, because it may have writes that the
// followed cluster has lost. It keeps all volumes, because they belong together. The caller holds the turn.
func (m *Manager) keepBeforeSalvage(x *metastore.Tx, s *standby) {
	var kept []string
	for _, b := range s.Members {
		v := m.volumes.Get(b.Volume)
		r := m.snapshot(b.Volume, b.Applied.Cut)
		if r != nil && v.Clone.Inbound.Owns(r) {
			name := m.o.Catalog.Snapshots.Disown(x, r, "before-salvage-"+b.Applied.Backup.ID, salvageCall)
			kept = append(kept, v.Name+"@"+name)
		}
	}
	if len(kept) == 0 {
		return
	}
	label := m.label(s)
	text := fmt.Sprintf("Cluster %s has salvaged volumes of standby %s, so its new backups may lack writes. The standby follows them, "+
		"and keeps its earlier data in %s.", s.Cluster, label, listed(kept, ", "))
	x.Apply(func() {
		m.o.Record(events.Event{Kind: events.Backup, Action: "standby-kept", Severity: events.Warning, Subject: "volume " + label, Text: text})
	})
}
