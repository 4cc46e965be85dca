package health

import (
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// addTrust adds the cluster's access mode to its status, with the related alarms and notes. clearEtcd lists the etcd
// members that are reached without TLS.
func (p *cluster) addTrust(out *metav1.ClusterStatusReply, c *auth.Credentials, clearEtcd []string) {
	access := c.State().Access
	out.Access = access.String()
	alarms := append(c.Followers.Problems(), c.Users.Problems()...)
	for _, m := range out.GetMetaservers() {
		if !m.GetActive() && c.Followers.Uncertified(m.GetAddress(), time.UnixMilli(m.GetSinceUnixMs())) {
			alarms = append(alarms, alarm.StandbyUncertified.Raise(alarm.With{"name": m.GetName(), "address": m.GetAddress()}))
		}
	}
	p.addAlarms(out, alarms)
	addNotes(out, c.Users.Notes()...)
	if progress := c.Rotation.Progress(); progress != "" {
		addNotes(out, action.Format("The certificate authority is being replaced: %s. See %s.", progress, action.RotateCAHelp))
	}
	if access == auth.AccessClosed && len(clearEtcd) > 0 {
		addNotes(out, action.Format("The cluster is closed, but its metadata store (%s) does not use TLS. Any client of it can change the metadata: "+
			"see %s.", strings.Join(clearEtcd, ", "), action.Manual("docs/security.md")))
	}
}
