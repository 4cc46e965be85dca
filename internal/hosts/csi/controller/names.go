package controller

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// The labels of volumes.
const (
	labelNamespace = "namespace"
	labelClaim     = "claim"
	labelOwner     = "csi.ashlar.dev/owner"
	labelPool      = "csi.ashlar.dev/pool"
	labelTrash     = "csi.ashlar.dev/trash"
	labelSource    = "csi.ashlar.dev/source"
	labelCreating  = "csi.ashlar.dev/creating"
)

// The names of the driver's snapshots start with one of these.
const (
	singlePrefix    = "csi."
	groupPrefix     = "csi-group."
	temporaryPrefix = "csi-clone."
)

// Limits of names, in bytes.
const (
	volumeNameMax = 128
	// snapshotNameMax keeps a snapshot's id within the 128 bytes of a CSI string.
	snapshotNameMax = 128 - 32 - 1
	// prefixMax leaves space for the name of a hidden volume.
	prefixMax = 80
)

var (
	nameForm     = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)
	notInName    = regexp.MustCompile(`^[^A-Za-z0-9]+|[^A-Za-z0-9._-]+`)
	volumeIDForm = regexp.MustCompile(`^[0-9a-f]{32}$`)
)

// CheckPrefix returns an error if names of volumes cannot start with prefix.
func CheckPrefix(prefix string) error {
	if prefix != "" && (len(prefix) > prefixMax || !nameForm.MatchString(prefix)) {
		return fmt.Errorf("%q is not a valid prefix: use up to %d letters, digits, '.', '_' and '-', starting with a letter or digit", prefix, prefixMax)
	}
	return nil
}

// fit returns prefix+name if the cluster accepts that as a name of up to limit bytes, and otherwise a similar name that
// ends with a hash.
func fit(prefix, name string, limit int) string {
	if whole := prefix + name; len(whole) <= limit && nameForm.MatchString(whole) {
		return whole
	}
	sum := sha256.Sum256([]byte(name))
	hash := hex.EncodeToString(sum[:16])
	readable := prefix + notInName.ReplaceAllString(name, "")
	if readable == "" {
		return hash
	}
	return readable[:min(len(readable), limit-len(hash)-1)] + "-" + hash
}

// owner is the prefix of a driver, which distinguishes its volumes from those of other Kubernetes clusters.
type owner string

// label is the value of labelOwner.
func (o owner) label() string { return string(o) + "*" }

func (o owner) volumeName(name string) string { return fit(string(o), name, volumeNameMax) }

// hiddenName is the name of a deleted volume that is kept for its snapshots.
func (o owner) hiddenName(v *metav1.Volume) string {
	return string(o) + apistate.DeletedSuffix(v.GetNaa())
}

func (o owner) owns(v *metav1.Volume) bool { return v.GetLabels()[labelOwner] == o.label() }

func (o owner) hides(v *metav1.Volume) bool { return o.owns(v) && v.GetName() == o.hiddenName(v) }

// foreign reports whether the driver of another Kubernetes cluster has created v.
func (o owner) foreign(v *metav1.Volume) bool { return v.GetLabels()[labelOwner] != "" && !o.owns(v) }

func volumeID(v *metav1.Volume) string { return hex.EncodeToString(v.GetNaa()) }

// byNAA returns the name by which the admin API finds the volume with a CSI id.
func byNAA(id string) string { return "naa:" + id }

func snapshotID(volume, name string) string { return volume + "@" + name }

// parseSnapshotID returns the id of a snapshot's volume, and the snapshot's name.
func parseSnapshotID(id string) (volume, name string, ok bool) {
	volume, name, _ = strings.Cut(id, "@")
	return volume, name, volumeIDForm.MatchString(volume) && nameForm.MatchString(name) && len(name) <= volumeNameMax
}

// temporaryName names the snapshot from which the volume with the given name is cloned.
func temporaryName(clone string) string { return fit(temporaryPrefix, clone, snapshotNameMax) }

// takenByDriver reports whether CreateSnapshot or CreateVolumeGroupSnapshot has chosen a name.
func takenByDriver(name string) bool {
	return strings.HasPrefix(name, singlePrefix) || strings.HasPrefix(name, groupPrefix)
}
