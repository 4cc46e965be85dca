package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Fill returns the fill of a volume for administrators, or nil.
func (p *View) Fill(v *catalog.VolumeRecord) *metav1.Fill {
	o := &v.Clone.Origin
	if o.Fill == nil || v.Deleting {
		return nil
	}
	s := p.Catalog.Fills[v.ID]
	if s == nil || s.Number != o.Number {
		s = &catalog.FillStatus{}
	}
	out := &metav1.Fill{
		Number: o.Number, Kind: "snapshot", Source: o.Name, StartedUnixMs: o.Fill.StartedUnixMs, Worker: s.Worker,
		Done: s.Done, Total: s.Total, UnreadableBytes: s.UnreadableBytes,
	}
	for _, r := range s.Unreadable {
		out.Unreadable = append(out.Unreadable, &metav1.LostRange{Offset: uint64(r.Offset), Length: uint64(r.Length)})
	}
	if o.Fill.Backup != nil {
		out.Kind, out.Repository = "backup", o.Fill.Backup.Repository
	} else if o.Fill.LUN != nil {
		out.Kind = "lun"
	}

	switch {
	case v.Trash != nil:
		out.State, out.Error = metav1.FillState_FILL_STATE_PAUSED, "the volume is in the trash"
	case v.Clone.Work.Kind == snapshots.WorkEndFill:
		out.State = metav1.FillState_FILL_STATE_ENDING
	case o.Fill.Stopped != "":
		out.State, out.Error = metav1.FillState_FILL_STATE_STOPPED, o.Fill.Stopped
	case s.Stalled != "":
		out.State, out.Error = metav1.FillState_FILL_STATE_STALLED, s.Stalled
	case s.Paused != "":
		out.State, out.Error = metav1.FillState_FILL_STATE_PAUSED, s.Paused
	case s.Ended && s.UnreadableBytes > 0:
		out.State, out.Error = metav1.FillState_FILL_STATE_UNREADABLE, "the source cannot read "+format.ExactSize(s.UnreadableBytes)
	default:
		out.State, out.LeftMs = metav1.FillState_FILL_STATE_RUNNING, uint64(s.Left.Milliseconds())
	}
	return out
}
