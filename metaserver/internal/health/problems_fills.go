package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// fillProblems raises the alarms about fills that do not advance.
func (p *problems) fillProblems() {
	count := 0
	for _, v := range p.Catalog.Volumes {
		f := p.Fill(v)
		if f.GetError() == "" && f.GetUnreadableBytes() == 0 {
			continue
		}
		if count++; count > listMax {
			continue
		}
		source := f.GetSource()
		if f.GetRepository() != "" {
			source += " in repository " + f.GetRepository()
		}
		switch f.GetState() {
		case metav1.FillState_FILL_STATE_STALLED:
			p.raise(alarm.FillStalled, alarm.With{"volume": v.Name, "source": source, "cause": f.GetError()})
		case metav1.FillState_FILL_STATE_STOPPED:
			p.raise(alarm.FillStopped, alarm.With{"volume": v.Name, "source": source, "cause": f.GetError()})
		case metav1.FillState_FILL_STATE_PAUSED:
			p.raise(alarm.WorkStuck, alarm.With{"work": "fill", "volume": v.Name, "cause": f.GetError()})
		default:
		}
		if lost := f.GetUnreadableBytes(); lost > 0 {
			p.raise(alarm.FillUnreadable, alarm.With{"volume": v.Name, "source": source, "amount": format.ExactSize(lost)})
		}
	}
	if count > listMax {
		p.raise(alarm.MoreWorkStuck, alarm.With{"count": count - listMax})
	}
}
