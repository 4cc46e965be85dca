package diskagent

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

func TestMayErase(t *testing.T) {
	allowed := &metav1.DiskUse{State: apistate.UseRemoved, Erase: true}
	for name, c := range map[string]struct {
		known uint64
		use   *metav1.DiskUse
		want  bool
	}{
		"removed for good":            {4, allowed, true},
		"no recent reply":             {4, nil, false},
		"given up, or keeps its data": {4, &metav1.DiskUse{State: apistate.UseRemoved}, false},
		"the removal can be canceled": {4, &metav1.DiskUse{State: apistate.UseRemoving, Erase: true}, false},
		"unknown after a restore":     {0, allowed, false},
		"added again as another disk": {5, allowed, false},
	} {
		if got := mayErase(disks.Erasure{Chunkserver: 4}, c.known, c.use); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
