package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// addAudit adds an alarm to the status if a caller is close to its limit in the audit log, which is the log's free
// space.
func (p *cluster) addAudit(out *metav1.ClusterStatusReply, u metastore.AuditUsage) {
	if 2*u.CallerTotal > u.Max-u.Total {
		p.addAlarms(out, []alarm.Alarm{alarm.AuditFilling.Raise(alarm.With{
			"percent": 100 * u.Total / u.Max, "caller": u.Caller, "share": 100 * u.CallerTotal / u.Max,
		})})
	}
}
