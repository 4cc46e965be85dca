package copyset

import (
	"iter"
	"maps"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Verdict is a View's decision about a request.
type Verdict uint8

// The verdicts.
const (
	// Pass: the request's fence and access generation are the current ones.
	Pass Verdict = iota
	// Behind: the request has a newer fence or access generation, which has to be raised before it is served.
	Behind
	// RefuseFence and RefuseAccess: the request is stale; the view has the newer number.
	RefuseFence
	RefuseAccess
	// RefuseSealed: the volume is sealed.
	RefuseSealed
)

// View holds a copyset's fences and holds at one applied index. It is immutable, so any goroutine may read it.
type View struct {
	volumes  map[layout.VolumeID]*volumeView
	holds    map[layout.VolumeID]uint64
	salvaged Salvaged
}

// Holds returns the volumes that a cut holds, with its number.
func (v *View) Holds() iter.Seq2[layout.VolumeID, uint64] { return maps.All(v.holds) }

type volumeView struct {
	access  layout.AccessGeneration
	deleted bool
	sealed  bool
	fences  map[layout.InitiatorID]layout.Fence
	// rebased and unfilled are the results of View.Fill.
	rebased  uint64
	unfilled bool
}

// Check checks an initiator's request against the fences.
func (v *View) Check(vol layout.VolumeID, ini layout.InitiatorID, f layout.Fence, a layout.AccessGeneration) (Verdict, Outcome) {
	vv := v.volumes[vol]
	if vv == nil {
		return Behind, Outcome{}
	}
	if vv.sealed {
		return RefuseSealed, Outcome{Code: Sealed}
	}
	if vv.deleted {
		return RefuseAccess, Outcome{Code: StaleAccess, Access: layout.DeletedAccess}
	}
	have := vv.fences[ini]
	order := f.Compare(have)
	switch {
	case order < 0:
		return RefuseFence, Outcome{Code: StaleFence, Fence: have, Access: vv.access}
	case a < vv.access:
		return RefuseAccess, Outcome{Code: StaleAccess, Fence: have, Access: vv.access}
	case order > 0 || a > vv.access:
		return Behind, Outcome{}
	}
	return Pass, Outcome{}
}

// View returns the fences as of the last applied entry. It is cheap if they have not changed.
func (s *State) View() *View {
	if len(s.stale) == 0 && s.view != nil {
		return s.view
	}
	v := &View{holds: maps.Clone(s.holds), salvaged: s.salvaged}
	if s.view == nil {
		v.volumes = make(map[layout.VolumeID]*volumeView, len(s.volumes))
		for id, vol := range s.volumes {
			v.volumes[id] = vol.view()
		}
	} else {
		v.volumes = maps.Clone(s.view.volumes)
		for id := range s.stale {
			v.volumes[id] = s.volumes[id].view()
		}
	}
	clear(s.stale)
	s.view = v
	return v
}

func (v *volume) view() *volumeView {
	vv := &volumeView{access: v.access, deleted: v.deleted, sealed: v.sealed(), rebased: v.cuts.rebased, unfilled: v.cuts.base.Unfilled()}
	if len(v.initiators) > 0 {
		vv.fences = make(map[layout.InitiatorID]layout.Fence, len(v.initiators))
	}
	for id, ini := range v.initiators {
		vv.fences[id] = ini.fence
	}
	return vv
}
