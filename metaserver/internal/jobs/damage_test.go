package jobs

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The key of a damaged step is stored, so it never changes.
func TestKeyOfDamagedStep(t *testing.T) {
	for _, kind := range []metav1.WorkStep{metav1.WorkStep_WORK_STEP_PLAN, metav1.WorkStep_WORK_STEP_SLICE} {
		c := &Claim{Job: &Job{ID: 7}, Part: 2, Step: kind, Slice: 11}
		k := recordKey(c, stoppedStep(c, &metav1.WorkFailure{Text: "damaged"}))
		if strings.Count(k, "/") != 1 || plainKey(k) != stepKey(c) || k < stepKey(&Claim{Job: c.Job, Part: PartsMax}) {
			t.Errorf("%s stands for %s", k, stepKey(c))
		}
	}
}

func TestDamageIsBounded(t *testing.T) {
	var all *metav1.BackupDamage
	for slice := uint32(1000); slice > 0; slice-- {
		id := key(uint64(slice))
		all = MergeDamage(all, &metav1.BackupDamage{
			Slices: []uint32{slice}, LostBytes: 512, LostRanges: []*metav1.LostRange{{Offset: uint64(slice) * sliceSize, Length: 512}},
			Backups: []*metav1.BackupSpan{{First: id, Last: id}},
		})
	}
	ranges := all.GetLostRanges()
	spans := all.GetBackups()
	if !all.GetAllSlices() || all.GetLostBytes() != 512_000 || len(ranges) != lostRangesMax || ranges[0].GetOffset() != sliceSize ||
		len(spans) != spansMax || spans[spansMax-1].GetLast() != key(1000) {
		t.Error(all)
	}
}
