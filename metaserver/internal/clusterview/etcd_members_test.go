package clusterview

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
)

func TestEtcdMemberProblems(t *testing.T) {
	type members = []etcdmembers.Member
	a := etcdmembers.Member{MachineName: "a", Healthy: true}
	b := etcdmembers.Member{MachineName: "b", Healthy: true}
	learner := etcdmembers.Member{MachineName: "b", Healthy: true, Learner: true}
	for want, list := range map[string]members{
		"":                                  {a, b, {MachineName: "c", Down: time.Second}},
		"on c (c:1) is not responding":      {a, b, {MachineName: "c", Address: "c:1", Down: time.Minute}},
		"ashlar machine remove c":           {a, b, {MachineName: "c", Down: time.Minute}},
		"check that c and the other":        {a, b, {MachineName: "c", Down: time.Minute, Responds: true}},
		"replaces this member by itself":    {a, b, {MachineName: "c", Down: time.Minute, Gone: true}},
		"stops if a fails":                  {a, learner},
		"stops if a or b fails":             {a, b},
		"Add machines until three have the": {a, learner},
		"The cluster is adding members":     {a, learner, {MachineName: "c", Learner: true, Responds: true, Down: 10 * time.Second}},
	} {
		p := &problems{}
		got := ""
		p.etcdMemberProblems(&etcdmembers.View{Members: list, Machines: len(list)})
		for _, a := range p.out {
			got += a.Text() + " " + a.Remedy()
		}
		if len(p.out) != min(len(want), 1) || !strings.Contains(got, want) {
			t.Errorf("got %q, want one alarm with %q", got, want)
		}
	}
}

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

func TestSlowEtcd(t *testing.T) {
	builtin := func(sync time.Duration) *etcdmembers.View {
		return &etcdmembers.View{Members: []etcdmembers.Member{{MachineName: "a"}, {MachineName: "b", Address: "b:1", Sync: sync}}}
	}
	external := []etcdclient.MemberStatus{{Endpoint: "e:1"}}
	for _, c := range []struct {
		m    Metaserver
		want string
	}{
		{Metaserver{EtcdMembers: builtin(20 * time.Millisecond)}, ""},
		{Metaserver{EtcdMembers: builtin(2 * time.Second), EtcdWriteTime: time.Minute}, "on b (b:1) is slow: a sync takes 2.0 s"},
		{Metaserver{Etcd: external, EtcdWriteTime: 20 * time.Millisecond}, ""},
		{Metaserver{Etcd: external, EtcdWriteTime: 2 * time.Second}, "at e:1 is slow: a change takes 2.0 s"},
	} {
		p := &problems{m: &c.m}
		p.etcdSpeedProblems()
		if len(p.out) != min(len(c.want), 1) || c.want != "" && !strings.Contains(p.out[0].Text(), c.want) {
			t.Errorf("got %v, want %q", p.out, c.want)
		}
	}
}
