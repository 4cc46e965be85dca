package health

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// addEtcd adds what prevents the metaservers from maintaining etcd to the status: missing permissions and an unknown
// quota.
func (p *cluster) addEtcd(out *metav1.ClusterStatusReply, members []etcdclient.MemberStatus) {
	if slices.ContainsFunc(members, func(m etcdclient.MemberStatus) bool { return m.Denied }) {
		p.addAlarms(out, []alarm.Alarm{alarm.EtcdDenied.Raise(alarm.With{})})
	}
	var old []string
	for _, m := range members {
		if m.QuotaGuessed {
			old = append(old, m.Endpoint)
		}
	}
	if len(old) > 0 {
		addNotes(out, action.Format("The metadata store at %s is older than 3.6 and does not report its quota. The cluster assumes 2 GiB, "+
			"so a smaller quota fills up without a warning: upgrade the store.", strings.Join(old, ", ")))
	}
}
