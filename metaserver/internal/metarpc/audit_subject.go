package metarpc

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// nameSubject adds names to the audit entry of a request that has only ids or numbers. An id means nothing to a reader once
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
	case *metav1.UnmapLUNRequest:
		addField(e, "volume_name", t.mappedVolume(r.GetIqn(), r.GetLun()))
	case *metav1.DeleteTargetRequest:
		t.nameTargetContent(e, r.GetIqn())
	case *metav1.UnbindVolumeRequest:
		if r.GetHost() == "" {
			addField(e, "host_names", t.boundHosts(r.GetVolume(), r.GetNumber()))
		}
	case *metav1.CancelJobRequest:
		addField(e, "volume_names", t.jobVolumes(r.GetId()))
	case *metav1.DeleteBackupRequest:
		addField(e, "volume_names", t.VolumeBackups.VolumesIn(r.GetBackup().GetRepository(), r.GetBackup().GetId()))
	case *metav1.DeleteVolumeRequest:
		addField(e, "volume_name", t.deletedName(r.GetDeleted()))
	case *metav1.UndeleteVolumeRequest:
		addField(e, "volume_name", t.deletedName(r.GetVolume()))
	}
}

// mappedVolume returns the name of the volume at a LUN of a target, or "".
func (t *activeTerm) mappedVolume(target string, lun uint32) string {
	if record := t.Catalog.Targets.Find(target); record != nil {
		for _, l := range record.LUNs {
			if l.LUN == lun {
				return t.volumeName(uint64(l.Volume))
			}
		}
	}
	return ""
}

// nameTargetContent adds the volumes and the hosts of a target.
func (t *activeTerm) nameTargetContent(e *metastore.Entry, target string) {
	record := t.Catalog.Targets.Find(target)
	if record == nil {
		return
	}
	var volumes, hosts []string
	for _, l := range record.LUNs {
		volumes = append(volumes, t.volumeName(uint64(l.Volume)))
	}
	for _, g := range record.Grants {
		hosts = append(hosts, record.HostOf(g.Name))
	}
	addField(e, "volume_names", volumes)
	addField(e, "host_names", hosts)
}

// boundHosts returns the hosts of a volume's binding with a number, or of all its bindings if that is 0.
func (t *activeTerm) boundHosts(volume string, number uint64) (hosts []string) {
	v, err := t.Catalog.Volumes.Find(volume)
	if err != nil {
		return nil
	}
	if record := t.Catalog.Targets.Find(v.BindingTarget()); record != nil {
		for _, g := range record.Grants {
			if number == 0 || g.Binding.Number == number {
				hosts = append(hosts, g.Host())
			}
		}
	}
	return hosts
}

func (t *activeTerm) jobVolumes(id uint64) (names []string) {
	if t.Jobs == nil {
		return nil
	}
	for _, j := range t.Jobs.List(false) {
		if j.GetId() == id {
			return j.GetVolumes()
		}
	}
	return nil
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
	for _, reference := range references[:min(len(references), namesMax)] {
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

// addField appends a field to the JSON object in an entry, unless the entry is nil or the value is empty.
func addField[T string | []string](e *metastore.Entry, name string, value T) {
	if e == nil || len(value) == 0 {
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

// deletedName returns the name of the volume in the trash whose id or NAA is given as text, if there is one.
func (t *activeTerm) deletedName(text string) string {
	id, err := strconv.ParseUint(text, 10, 64)
	digits, isNAA := strings.CutPrefix(text, "naa:")
	if err != nil && !isNAA {
		return ""
	}
	for _, v := range t.Catalog.ViewOfTrash().Trash {
		if uint64(v.ID) == id || strings.EqualFold(hex.EncodeToString(v.NAA[:]), digits) {
			return v.Name
		}
	}
	return ""
}
