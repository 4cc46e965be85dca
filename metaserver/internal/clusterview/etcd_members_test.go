package clusterview

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
)

func TestEtcdMemberAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		member etcdmembers.Member
		want   bool
	}{
		"healthy":        {etcdmembers.Member{Healthy: true, Responds: true}, true},
		"leaving":        {etcdmembers.Member{Healthy: true, Responds: true, Gone: true}, true},
		"restarting":     {etcdmembers.Member{Responds: true, Down: time.Second}, true},
		"lagging":        {etcdmembers.Member{Responds: true, Down: time.Minute}, false},
		"machine down":   {etcdmembers.Member{Down: time.Second}, false},
		"directory lost": {etcdmembers.Member{Responds: true, Gone: true}, false},
	} {
		var status metav1.ClusterStatusReply
		addEtcdMembers(&status, &etcdmembers.View{Members: []etcdmembers.Member{c.member}})
		if got := status.GetEtcd()[0].GetAnswers(); got != c.want {
			t.Errorf("%s: answers is %t, want %t", name, got, c.want)
		}
	}
}
