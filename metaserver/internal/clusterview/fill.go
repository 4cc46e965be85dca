package clusterview

import (
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Fill returns the fill of a volume for administrators, or nil.
func (p *View) Fill(v *catalog.VolumeRecord) *metav1.Fill {
	o := &v.Clone.Origin
	if o.Fill == nil || v.Deleting {
		return nil
	}
	out := &metav1.Fill{Number: o.Number, State: metav1.FillState_FILL_STATE_RUNNING}
	if s := p.Catalog.Fills[v.ID]; s != nil && s.Progress.GetNumber() == o.Number {
		out = proto.CloneOf(s.Progress)
	}
	out.Source, out.StartedUnixMs = o.Name, o.Fill.StartedUnixMs
	switch {
	case o.Fill.Backup != nil:
		out.Kind, out.Repository = "backup", o.Fill.Backup.Repository
	case o.Fill.LUN != nil:
		out.Kind = "lun"
	default:
		out.Kind = "snapshot"
	}
	switch {
	case v.Trash != nil:
		out.State, out.Error = metav1.FillState_FILL_STATE_PAUSED, "the volume is in the trash"
	case v.Clone.Work.Kind == snapshots.WorkEndFill:
		out.State, out.Error = metav1.FillState_FILL_STATE_ENDING, ""
	case o.Fill.Stopped != "":
		out.State, out.Error = metav1.FillState_FILL_STATE_STOPPED, o.Fill.Stopped
	}
	if out.GetState() != metav1.FillState_FILL_STATE_RUNNING {
		out.LeftMs = 0
	}
	return out
}
