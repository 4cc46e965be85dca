package backups

import (
	"cmp"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// legacyMissingManifest stands for member.ManifestMissing in the records of releases up to 0.5.0. It must never change.
const legacyMissingManifest = "a manifest is missing or unreadable"

func (m *member) lacksOnlyManifest() bool {
	return m.ManifestMissing || m.Damage == legacyMissingManifest
}

// compareUnnumbered compares a snapshot with something of which a release up to 0.6.0 has stored only the time.
func (b *Backups) compareUnnumbered(r *snapshots.Record, unixMs int64) int {
	if unixMs > b.o.Now().UnixMilli() {
		return 1
	}
	return cmp.Compare(r.CreatedUnixMs, unixMs)
}
