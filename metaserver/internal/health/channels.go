package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// addChannels adds an alarm to the status for each channel that keeps failing.
func (p *cluster) addChannels(out *metav1.ClusterStatusReply, channels []notify.Info) {
	for _, c := range channels {
		if c.Broken {
			p.addAlarms(out, []alarm.Alarm{alarm.ChannelFailing.Raise(alarm.With{
				"channel": c.Name, "destination": c.Destination, "time": action.Time(c.FailingSince, action.Date), "cause": sentence(c.Error),
			})})
		}
	}
}
