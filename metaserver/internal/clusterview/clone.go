package clusterview

import (
	"cmp"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// addClone adds a volume's base and running task to its message.
func (p *View) addClone(out *metav1.Volume, v *catalog.VolumeRecord) {
	s := &v.Clone
	out.BeforeRollback = s.Before
	if v.Deleting {
		return
	}
	out.Lost = LostBlocks(s.Lost, p.Catalog.Losses[v.ID])
	if b := s.Origin.Base(); b.Is() {
		name := p.Catalog.BaseNames[b]
		out.Base = &metav1.Base{
			VolumeId: uint64(cmp.Or(p.Catalog.BaseOwners[b], b.Volume)), Cut: b.Version, Name: cmp.Or(name, s.Origin.Name), Deleted: name == "", Depth: uint32(len(s.Origin.Bases)),
			Flatten: flattenAdvice(len(s.Origin.Bases)),
		}
	}
	if s.Work.Kind != "" && s.Work.Kind != snapshots.WorkEndFill {
		out.Work = &metav1.Work{Kind: cmp.Or(string(s.Inbound.Kind), string(s.Work.Kind)), StartedUnixMs: s.Work.StartedUnixMs, Error: p.Catalog.WorkErrors[v.ID]}
	}
	if s.Work.Kind == snapshots.WorkFlatten {
		out.Work.Done, out.Work.Total = uint64(s.Work.Done), uint64(s.Origin.Size)
	}
}

// flattenMargin is how far below the limit for clones a flatten is advised. It leaves room for the snapshots that are
// taken before the flatten ends.
const flattenMargin = 2

// flattenAdvice returns the advice for a volume whose chain has depth bases.
func flattenAdvice(depth int) metav1.FlattenAdvice {
	switch {
	case depth >= snapshots.CloneDepthMax:
		return metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED
	case depth >= snapshots.CloneDepthMax-flattenMargin:
		return metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED
	}
	return metav1.FlattenAdvice_FLATTEN_ADVICE_NOT_NEEDED
}

// Clones returns the names of those volumes whose base is b.
func Clones(volumes []*catalog.VolumeRecord, b layout.Base) (out []string) {
	for _, v := range volumes {
		if !v.Deleting && v.Clone.Origin.Base() == b {
			out = append(out, v.Name)
		}
	}
	return out
}
