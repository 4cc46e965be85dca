package metarpc

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// nameSubject adds names to the audit entry of a request that has only ids. An id means nothing to a reader once
// its volume is gone.
func (t *activeTerm) nameSubject(ctx context.Context, request any) {
	e := metastore.EntryOf(ctx)
	if e != nil {
		t.nameDesignators(e, request)
	}
	switch r := request.(type) {
	case *metav1.ReadSnapshotRequest:
		volume := t.volumeName(r.GetVolumeId())
		addField(e, "volume_name", volume)
		addField(e, "snapshot_name", t.snapshotName(volume, r.GetCut()))
	case interface{ GetVolumeId() uint64 }:
		if e != nil {
			addField(e, "volume_name", t.volumeName(r.GetVolumeId()))
		}
	case *metav1.CloneVolumesRequest: // the entry has only the first elements of a list
		addField(e, "volume_names", firstNames(r.GetClones()))
	case *metav1.RollbackVolumesRequest:
		addField(e, "volume_names", firstNames(r.GetVolumes()))
	case *metav1.DeleteVolumeRequest:
		addField(e, "volume_name", t.deletedName(r.GetDeleted()))
	case *metav1.UndeleteVolumeRequest:
		addField(e, "volume_name", t.deletedName(r.GetVolume()))
	}
}

// firstNames returns the names in a list, as far as the audit log takes them.
func firstNames[T interface{ GetName() string }](list []T) (names []string) {
	for _, item := range list[:min(len(list), textsMax)] {
		names = append(names, shortText(item.GetName()))
	}
	return names
}

// nameDesignators adds the names of the volumes that a request refers to as naa:HEX.
func (t *activeTerm) nameDesignators(e *metastore.Entry, request any) {
	var references, names []string
	switch r := request.(type) {
	case interface{ GetVolumes() []string }:
		references = r.GetVolumes()
	case interface{ GetVolume() string }:
		references = []string{r.GetVolume()}
	case interface{ GetName() string }:
		references = []string{r.GetName()}
	}
	for _, reference := range references[:min(len(references), textsMax)] {
		if v, err := t.Catalog.Volumes.Find(reference); err == nil && v.Name != reference {
			names = append(names, v.Name)
		}
	}
	if len(names) == 1 {
		addField(e, "volume_name", names[0])
	} else {
		addField(e, "volume_names", names)
	}
}

// addField appends a field to the JSON object in an entry, unless the value is empty.
func addField[T string | []string](e *metastore.Entry, name string, value T) {
	if len(value) == 0 {
		return
	}
	text, _ := json.Marshal(value) // strings can always be encoded
	e.Request = strings.TrimSuffix(e.Request, "}")
	if e.Request != "{" {
		e.Request += ","
	}
	e.Request += `"` + name + `":` + string(text) + "}"
}

func (t *activeTerm) volumeName(id uint64) string {
	if found := t.Catalog.ViewOf(layout.VolumeID(id)).Volumes; len(found) > 0 {
		return found[0].Name
	}
	return ""
}

func (t *activeTerm) snapshotName(volume string, cut uint64) string {
	if volume == "" {
		return ""
	}
	listed, _ := t.Catalog.Snapshots.List(volume) // the call reports a missing volume
	for _, l := range listed {
		for _, s := range l.Records {
			if s.Cut == cut {
				return s.Name
			}
		}
	}
	return ""
}

// deletedName returns the name of the volume in the trash whose id is given as text, if there is one.
func (t *activeTerm) deletedName(text string) string {
	if id, err := strconv.ParseUint(text, 10, 64); err == nil {
		for _, v := range t.Catalog.ViewOfTrash().Trash {
			if uint64(v.ID) == id {
				return v.Name
			}
		}
	}
	return ""
}
