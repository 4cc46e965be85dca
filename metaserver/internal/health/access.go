package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// accessNotes adds notes about the access that a command would give only on request.
func (p *cluster) accessNotes(out *metav1.ClusterStatusReply) {
	if volumes := p.Catalog.UnintendedSharing(); len(volumes) > 0 {
		addNotes(out, action.Format("Hosts that are not in one group can write to %s. Unless they use one cluster file system, unmap or unbind "+
			"the volume from all but one. If they do, repeat a command that has mapped or bound it, with --shared.", format.Few(volumes, listMax)))
	}
	if hosts := p.Catalog.UnintendedlyOpen(); len(hosts) > 0 {
		addNotes(out, action.Format("Anyone who knows the initiator name can log in as %s. Set a CHAP secret (%s), or repeat the command "+
			"that has allowed or bound the host, with --no-chap.", format.Few(hosts, listMax), action.TargetAllowAny))
	}
}
