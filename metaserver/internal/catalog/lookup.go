package catalog

import (
	"encoding/hex"
	"iter"
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// naaPrefix begins a reference to a volume by its NAA designator. No name contains a colon.
const naaPrefix = "naa:"

// parseNAA returns the designator in a reference of the form naa:HEX.
func parseNAA(reference string) (naa [16]byte, ok bool) {
	digits, ok := strings.CutPrefix(reference, naaPrefix)
	if !ok || len(digits) != hex.EncodedLen(len(naa)) {
		return naa, false
	}
	_, err := hex.Decode(naa[:], []byte(digits))
	return naa, err == nil
}

// errNoVolume returns the error for a name or reference that matches no volume.
func errNoVolume(name string) error {
	if _, ok := parseNAA(name); !ok && strings.HasPrefix(name, naaPrefix) {
		return apierr.New(apierr.NotFound, "there is no volume %q: naa: must be followed by 32 hexadecimal digits (see ashlar volume show)", name)
	}
	if volume, snapshot, _ := strings.Cut(name, "@"); names.Volume(volume) == nil && names.Snapshot(snapshot) == nil {
		return apierr.New(apierr.NotFound, "there is no volume %q: for a snapshot, see ashlar volume snapshot --help. To read it on a host, "+
			"clone it (ashlar volume clone %[1]s %.50[2]s-copy), and map the clone with ashlar target map --read-only", name, volume)
	}
	return apierr.New(apierr.NotFound, "there is no volume %q: see ashlar volume list", name)
}

// Find is Named for a caller that holds neither the turn nor the lock.
func (vs *Volumes) Find(name string) (*VolumeRecord, error) {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return vs.named(name)
}

// The functions below are for packages that share the catalog's Writer. Their caller holds the turn or the lock.

// Record returns a volume that has not been permanently deleted, or nil. It may be in the trash.
func (vs *Volumes) Record(id layout.VolumeID) *VolumeRecord {
	if v := vs.any(id); v != nil && !v.Deleting {
		return v
	}
	return nil
}

// Named returns a volume outside the trash by its name or by naa:HEX, or an error.
func (vs *Volumes) Named(name string) (*VolumeRecord, error) { return vs.named(name) }

// Each yields the volumes that have not been permanently deleted, including those in the trash.
func (vs *Volumes) Each() iter.Seq[*VolumeRecord] {
	return func(yield func(*VolumeRecord) bool) {
		for v := range vs.all() {
			if !v.Deleting && !yield(v) {
				return
			}
		}
	}
}
