package worker

import (
	"fmt"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

const (
	// textMax limits a failure's text and a warning, in bytes.
	textMax = 2 << 10
	// warningsMax limits the warnings of a result.
	warningsMax = 100
)

// messageText makes text fit into a string field. Invalid UTF-8, as from a file name or a server, would fail the call.
func messageText(text string) string {
	if len(text) > textMax {
		text = text[:textMax] + "…"
	}
	return strings.ToValidUTF8(text, "?")
}

func warningTexts(warnings []string) (out []string) {
	for _, w := range warnings[:min(len(warnings), warningsMax)] {
		out = append(out, messageText(w))
	}
	if more := len(warnings) - warningsMax; more > 0 {
		out = append(out, fmt.Sprintf("and %d more warnings", more))
	}
	return out
}

func planResult(plan repository.Plan, err error) (*metav1.WorkResult, error) {
	out := &metav1.WorkResult{Plan: plan.State, Warnings: warningTexts(plan.Warnings), Damage: damageMessage(plan.Damage)}
	for _, s := range plan.Slices {
		out.Slices = append(out.Slices, &metav1.PlannedSlice{Slice: s.Slice, Bytes: uint64(s.Bytes)})
	}
	return out, err
}

func refOf(m *metav1.BackupRef) repository.Ref {
	return repository.Ref{Cluster: m.GetCluster(), Family: m.GetFamily(), ID: m.GetId()}
}

// refMessage returns nil for the zero Ref.
func refMessage(r repository.Ref) *metav1.BackupRef {
	if r == (repository.Ref{}) {
		return nil
	}
	return &metav1.BackupRef{Cluster: r.Cluster, Family: r.Family, Id: r.ID}
}

// backupOf returns the fields of a manifest that the metaserver determines.
func backupOf(m *metav1.VolumeBackup) repository.Backup {
	b := repository.Backup{
		Ref: refOf(m.GetRef()), Volume: m.GetVolume(), Snapshot: m.GetSnapshot(), Size: int64(m.GetSize()), LogicalBlock: m.GetLogicalBlock(),
		ChunkSize: m.GetChunkSize(), StripeUnit: m.GetStripeUnit(), StripeCount: m.GetStripeCount(), Pool: m.GetPool(),
		Taken: time.UnixMilli(m.GetTakenUnixMs()).UTC(), Parent: refOf(m.GetParent()), Origin: refOf(m.GetOrigin()), Scheduled: m.GetScheduled(),
		AfterSalvage: m.GetAfterSalvage(), IntervalSeconds: m.GetIntervalSeconds(), Sequence: m.GetSequence(), MaybeOlder: m.GetMaybeOlder(),
	}
	if id := m.GetIdentity(); id != nil {
		b.Identity = &repository.Identity{Serial: id.GetSerial(), Designators: id.GetDesignators()}
	}
	for _, g := range m.GetGroup() {
		b.Group = append(b.Group, repository.Member{Volume: g.GetVolume(), Family: g.GetFamily()})
	}
	return b
}

// backupMessage describes a backup in the repository of an assignment.
func backupMessage(b *repository.Backup, a *metav1.Assignment) *metav1.VolumeBackup {
	m := BackupMessage(b)
	m.Repository = a.GetRepository()
	m.Foreign = b.Cluster != a.GetCluster()
	return m
}

// BackupMessage describes a backup as far as its manifest does.
func BackupMessage(b *repository.Backup) *metav1.VolumeBackup {
	m := &metav1.VolumeBackup{
		Ref: refMessage(b.Ref), Volume: b.Volume, Snapshot: b.Snapshot, Size: uint64(b.Size), LogicalBlock: b.LogicalBlock,
		ChunkSize: b.ChunkSize, StripeUnit: b.StripeUnit, StripeCount: b.StripeCount, Pool: b.Pool,
		TakenUnixMs: b.Taken.UnixMilli(), FinishedUnixMs: b.Finished.UnixMilli(), Parent: refMessage(b.Parent), Origin: refMessage(b.Origin),
		UnchangedSince: refMessage(b.UnchangedSince), AfterSalvage: b.AfterSalvage, IntervalSeconds: b.IntervalSeconds,
		Sequence: b.Sequence, MaybeOlder: b.MaybeOlder,
		Scheduled: b.Scheduled, DataBytes: uint64(b.DataBytes), UploadedBytes: uint64(b.UploadedBytes),
	}
	if b.Identity != nil {
		m.Identity = &metav1.DiskIdentity{Serial: b.Identity.Serial, Designators: b.Identity.Designators}
	}
	for _, g := range b.Group {
		m.Group = append(m.Group, &metav1.GroupMember{Volume: g.Volume, Family: g.Family})
	}
	return m
}
