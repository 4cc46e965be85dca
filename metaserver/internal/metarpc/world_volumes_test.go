package metarpc

import (
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// changeVolumes applies a line about the data in the copysets, and reports whether it is one:
//
//	store V… to N    new volumes, each with N GiB of data
//	delete V…        the volumes are deleted, but the copysets still have their data
//	move V…          their moves start, and make no progress
//	copysets N       a new term with copysets-per-chunkserver: N
func (w *world) changeVolumes(verb string, subjects []string, object string) bool {
	cat := termOf(w.ctx).Catalog
	switch verb {
	case "store":
		gib, err := strconv.ParseUint(object, 10, 64)
		w.must(err)
		for _, name := range subjects {
			v, err := cat.Volumes.Create(w.ctx, catalog.VolumeSpec{Name: name, Geometry: placement.Geometry{Size: gib << 30}})
			w.must(err)
			list := v.Ranges[0].Copysets
			for _, id := range list {
				g := w.copysets[uint64(id)]
				g.usage = append(g.usage, &metav1.VolumeUsage{Volume: uint64(v.ID), Allocated: gib << 30 / uint64(len(list))})
			}
		}
	case "delete":
		for _, name := range subjects {
			_, err := cat.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: name})
			w.must(err)
		}
	case "move":
		for _, name := range subjects {
			_, err := cat.Moves.Start(w.ctx, &catalog.MoveRequest{Name: name})
			w.must(err)
		}
	case "copysets":
		var err error
		w.perServer, err = strconv.Atoi(subjects[0])
		w.must(err)
		w.elect("m1", "m2")
	default:
		return false
	}
	return true
}
