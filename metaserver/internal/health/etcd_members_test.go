package health

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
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
		"between c and the other":           {a, b, {MachineName: "c", Down: time.Minute, Responds: true}},
		"replaces this copy by itself":      {a, b, {MachineName: "c", Down: time.Minute, Gone: true}},
		"stops if a fails":                  {a, learner},
		"stops if a or b fails":             {a, b},
		"Add machines until three can keep": {a, learner},
		"The cluster is adding copies":      {a, learner, {MachineName: "c", Learner: true, Responds: true, Down: 10 * time.Second}},
	} {
		p := &problems{}
		got := ""
		p.etcdMemberProblems(&etcdmembers.View{Members: list, Machines: len(list)})
		for _, a := range p.out {
			got += a.Text().Plain() + " " + a.Remedy().Plain()
		}
		if len(p.out) != min(len(want), 1) || !strings.Contains(got, want) {
			t.Errorf("got %q, want one alarm with %q", got, want)
		}
	}
}

func TestSlowEtcd(t *testing.T) {
	builtin := func(sync time.Duration) *etcdmembers.View {
		return &etcdmembers.View{Members: []etcdmembers.Member{{MachineName: "a"}, {MachineName: "b", Address: "b:1", Sync: sync}}}
	}
	external := []etcdclient.MemberStatus{{Endpoint: "e:1"}}
	for _, c := range []struct {
		m    Input
		want string
	}{
		{Input{Metaserver: clusterview.Metaserver{EtcdMembers: builtin(20 * time.Millisecond)}}, ""},
		{Input{Metaserver: clusterview.Metaserver{EtcdMembers: builtin(2 * time.Second)}, EtcdWriteTime: time.Minute}, "on b (b:1) is slow: a sync takes 2.0 s"},
		{Input{Metaserver: clusterview.Metaserver{Etcd: external}, EtcdWriteTime: 20 * time.Millisecond}, ""},
		{Input{Metaserver: clusterview.Metaserver{Etcd: external}, EtcdWriteTime: 2 * time.Second}, "at e:1 is slow: a change takes 2.0 s"},
	} {
		p := &problems{m: &c.m}
		p.etcdSpeedProblems()
		if len(p.out) != min(len(c.want), 1) || c.want != "" && !strings.Contains(p.out[0].Text().Plain(), c.want) {
			t.Errorf("got %v, want %q", p.out, c.want)
		}
	}
}
