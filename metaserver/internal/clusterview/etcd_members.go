package clusterview

import (
	"cmp"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
)

// MemberDownAfter is how long a voter of the built-in etcd may be unhealthy before it counts as down. A restart is shorter.
const MemberDownAfter = 5 * time.Second

// memberAnswers reports whether the status shows a member as responding. One that is briefly unhealthy counts while its daemon
// responds, unless it is gone: the daemon also responds after it has lost the member's directory.
func memberAnswers(m *etcdmembers.Member) bool {
	return m.Healthy || m.Responds && !m.Gone && m.Down < MemberDownAfter
}

// addEtcdMembers adds the machines and the learners of the built-in etcd to the status. v is nil for any other etcd.
func addEtcdMembers(out *metav1.ClusterStatusReply, v *etcdmembers.View) {
	if v == nil {
		return
	}
	polled := out.GetEtcd()
	out.Etcd = nil
	for _, m := range v.Members {
		e := &metav1.EtcdMember{Endpoint: m.Address, Answers: memberAnswers(&m), Learner: m.Learner, MachineName: m.MachineName}
		if i := slices.IndexFunc(polled, func(p *metav1.EtcdMember) bool { return p.GetEndpoint() == m.Address }); i >= 0 {
			e.Size = polled[i].GetSize()
			e.InUse = polled[i].GetInUse()
			e.Quota = polled[i].GetQuota()
		}
		out.Etcd = append(out.Etcd, e)
	}
	slices.SortFunc(out.Etcd, func(a, b *metav1.EtcdMember) int { return cmp.Compare(a.GetMachineName(), b.GetMachineName()) })
}
