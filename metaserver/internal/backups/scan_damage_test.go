package backups

import (
	"encoding/json"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestScanClearsOnlyMissingManifests: a scan that finds a manifest disproves no other damage. Old records have the kind
// of damage only in its text.
func TestScanClearsOnlyMissingManifests(t *testing.T) {
	found := []*metav1.VolumeBackup{{Ref: &metav1.BackupRef{Family: "f", Id: "1"}, Group: []*metav1.GroupMember{{Family: "f"}}}}
	for record, left := range map[string]string{
		`{"family":"f","damage":"a manifest is missing or unreadable"}`: "",
		`{"family":"f","damage":"other words","manifest_missing":true}`: "",
		`{"family":"f","damage":"an object is missing"}`:                "an object is missing",
	} {
		old := &backup{ID: "1", State: incomplete, Members: make([]member, 1)}
		if err := json.Unmarshal([]byte(record), &old.Members[0]); err != nil {
			t.Fatal(err)
		}
		if got := reconciled("r", old, found, false).Members[0]; got.Damage != left || got.ManifestMissing {
			t.Errorf("%s becomes %+v", record, got)
		}
	}
}
