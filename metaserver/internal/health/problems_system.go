package health

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// systemDiskProblems raises an alarm for each machine with a system disk that is nearly full. It names the fullest.
func (p *problems) systemDiskProblems() {
	percent := func(d *metav1.SystemDisk) uint64 { return d.GetUsed() * 100 / max(d.GetCapacity(), 1) }
	for _, m := range p.Machines() {
		if len(m.GetSystemDisks()) == 0 || m.GetLeaving() {
			continue
		}
		d := slices.MaxFunc(m.GetSystemDisks(), func(a, b *metav1.SystemDisk) int { return cmp.Compare(percent(a), percent(b)) })
		free := format.RoundedSize(d.GetCapacity() - d.GetUsed())
		switch used := percent(d); {
		case used >= fullUrgent:
			p.raise(alarm.SystemDiskFull, alarm.With{"machine": m.GetName(), "dir": d.GetDir(), "percent": used, "free": free})
		case used >= fullPercent:
			p.raise(alarm.SystemDiskFilling, alarm.With{"machine": m.GetName(), "dir": d.GetDir(), "percent": used, "free": free})
		}
	}
}
