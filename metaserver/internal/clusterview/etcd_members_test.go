package clusterview

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
)

func TestEtcdMemberProblems(t *testing.T) {
	type members = []etcdmembers.Member
	a, b := etcdmembers.Member{MachineName: "a", Healthy: true}, etcdmembers.Member{MachineName: "b", Healthy: true}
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
		p, got := &problems{}, ""
		p.etcdMemberProblems(&etcdmembers.View{Members: list, Machines: len(list)})
		for _, a := range p.out {
			got += a.Text() + " " + a.Remedy()
		}
		if len(p.out) != min(len(want), 1) || !strings.Contains(got, want) {
			t.Errorf("got %q, want one alarm with %q", got, want)
		}
	}
}
