package setup

import (
	"context"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// otherCluster is a metaserver with another clock or release, which a test cannot get from a real one.
type otherCluster struct {
	metav1.UnimplementedTrustServer
	ahead   time.Duration
	level   level.Level
	version string
	err     error
}

func (c *otherCluster) CheckJoin(context.Context, *metav1.CheckJoinRequest) (*metav1.CheckJoinReply, error) {
	return &metav1.CheckJoinReply{
		TimeUnixMs: time.Now().Add(c.ahead).UnixMilli(), Level: uint32(c.level), Version: c.version, Roles: []string{"gateway"},
	}, c.err
}

// serve returns a token of the cluster. Its metaserver got its certificate at the given time.
func (c *otherCluster) serve(t *testing.T, certified time.Time) *trust.Invitation {
	t.Helper()
	cluster := trusttest.Closed(t)
	id, err := trust.Open(cluster.Dir(t, certified, trust.Metaserver), trust.Metaserver, nil)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(id.ServerOption())
	metav1.RegisterTrustServer(s, c)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return &trust.Invitation{Metaservers: []string{l.Addr().String()}, Authority: trust.Sum(cluster.Authority.Certificate.Raw), Secret: "secret"}
}

// TestClockAndRelease: a machine that does not fit the cluster is refused in one line that says what to do.
func TestClockAndRelease(t *testing.T) {
	for name, c := range map[string]struct {
		cluster          otherCluster
		age              time.Duration
		refusal, warning string
	}{
		"fits":              {cluster: otherCluster{level: level.Newest, version: daemon.Version}},
		"clock behind":      {cluster: otherCluster{ahead: time.Hour}, refusal: "behind the cluster's, which shows"},
		"clock ahead":       {cluster: otherCluster{ahead: -time.Minute}, refusal: "ahead of the cluster's, which shows"},
		"clock years ahead": {age: 2 * trust.Life, refusal: "correct the clock"},
		"newer cluster":     {cluster: otherCluster{level: level.Newest + 1, version: "9.0.0"}, refusal: "install the cluster's version, 9.0.0"},
		"older cluster":     {cluster: otherCluster{level: level.Oldest - 1}, refusal: "finish --offline"},
		"another build":     {cluster: otherCluster{level: level.Oldest, version: "0.6.1"}, warning: "the cluster has 0.6.1"},
	} {
		t.Run(name, func(t *testing.T) {
			var warning string
			r := &run{Options: &Options{
				Token: c.cluster.serve(t, time.Now().Add(-c.age)), Timeout: time.Minute,
				Note: func(_ string, args ...any) { warning += args[0].(string) },
			}}
			p := &plan{cfg: &machine.Config{Name: "m2", Address: "127.0.0.1", IdentityDir: t.TempDir()}}
			err := r.checkMembership(t.Context(), p)
			if (err == nil) != (c.refusal == "") || err != nil && (!strings.Contains(err.Error(), c.refusal) || strings.Contains(err.Error(), "\n")) {
				t.Errorf("got %v, want %q", err, c.refusal)
			}
			if !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") {
				t.Errorf("the warning is %q, want %q", warning, c.warning)
			}
			if err == nil && !slices.Equal(p.cfg.Roles, []string{"gateway"}) {
				t.Errorf("the roles are %v", p.cfg.Roles)
			}
		})
	}
}

// TestSlowCallIsNoSkew: only the part of the difference that the duration of the call cannot explain counts.
func TestSlowCallIsNoSkew(t *testing.T) {
	sent := time.Now()
	received := sent.Add(time.Minute)
	for cluster, want := range map[time.Time]string{
		sent: "", received: "", sent.Add(-2 * time.Second): "2s ahead of", received.Add(2 * time.Second): "2s behind",
	} {
		if warning, err := checkClock(sent, received, cluster); err != nil || !strings.Contains(warning, want) || (want == "") != (warning == "") {
			t.Errorf("at %v: %q, %v; want %q", cluster.Sub(sent), warning, err, want)
		}
	}
	if _, err := checkOwnClock(time.Unix(100, 0)); err == nil || !strings.Contains(err.Error(), "1970-01-01") {
		t.Errorf("a clock that was never set: %v", err)
	}
}

func TestSetAddresses(t *testing.T) {
	for _, c := range []struct{ old, address, given, want string }{
		{"", "10.0.0.9", "", "10.0.0.9:3260"},
		{"10.0.0.1:3261 10.5.0.1:3260 10.0.0.11:3260", "10.0.0.9", "", "10.0.0.9:3261 10.5.0.1:3260 10.0.0.11:3260"},
		{"10.0.0.1:3260 10.0.0.9:3260", "10.0.0.9", "", "10.0.0.9:3260"},
		{"10.5.0.1:3260", "fd00::9", "fd00::5 [fd00::6] [fd00::7]:1 10.0.0.1", "[fd00::5]:3260 [fd00::6]:3260 [fd00::7]:1 10.0.0.1:3260"},
		{"", "10.0.0.9", "0.0.0.0", "error"},
		{"", "10.0.0.9", "10.0.0.1/24", "error"},
	} {
		old := &machine.Config{Address: "10.0.0.1", Roles: []string{"gateway"}, Portals: strings.Fields(c.old)}
		cfg := new(*old)
		got := "error"
		if setAddresses(cfg, c.address, strings.Fields(c.given)) == nil {
			got = strings.Join(portals(cfg), " ")
		}
		if got != c.want || strings.Join(old.Portals, " ") != c.old {
			t.Errorf("%+v: %s, and the old portals are %v", c, got, old.Portals)
		}
	}
}

// TestOverridesFollowAddress: an adopted machine has overrides with its address.
func TestOverridesFollowAddress(t *testing.T) {
	at := func(host string) *machine.Config {
		return &machine.Config{
			Address: host, StandaloneEtcd: true, Etcd: []string{host + ":2379", "http://" + host + ":2379"},
			Overrides: map[string]map[string]any{
				"etcd":    {"listen": host + ":2379", "peer-listen": host + ":2380", "admin-listen": "127.0.0.1:7412"},
				"gateway": {"advertise": []string{host + ":3260", "10.0.0.11:3260"}, "metaservers": []string{host + ":7400", "10.0.0.2:7400"}},
			},
			Disks: []machine.Disk{{Overrides: map[string]any{"advertise": host + ":7777"}}},
		}
	}
	old := at("10.0.0.1")
	cfg := new(*old)
	if err := setAddresses(cfg, "10.0.0.9", nil); err != nil || !reflect.DeepEqual(cfg, at("10.0.0.9")) || !reflect.DeepEqual(old, at("10.0.0.1")) {
		t.Errorf("%v: the new configuration is %+v, and the old one %+v", err, cfg, old)
	}
}

// TestRedundancy: the summary never claims more than the cluster survives.
func TestRedundancy(t *testing.T) {
	voter := &metav1.EtcdMember{Answers: true}
	learner := &metav1.EtcdMember{Answers: true, Learner: true}
	three := []string{"a", "b", "c"}
	for _, c := range []struct {
		pool *metav1.Pool
		etcd []*metav1.EtcdMember
		want string
	}{
		{&metav1.Pool{Replicas: 1, ReplicasGoal: 3, Zones: three[:2]}, nil, "none: data has one replica until there are disks in three zones (now 2), or you choose two replicas"},
		{&metav1.Pool{Replicas: 1, Zones: three}, []*metav1.EtcdMember{voter, voter, voter}, "none: data has one replica; metadata on 3 machines"},
		{
			&metav1.Pool{Replicas: 3, Zones: three, CopysetsBelow: 1},
			[]*metav1.EtcdMember{voter, voter, voter},
			"3 replicas, once the cluster has copied the data (see ashlar cluster tasks); metadata on 3 machines",
		},
		{
			&metav1.Pool{Replicas: 3, Zones: three},
			[]*metav1.EtcdMember{voter, voter, learner},
			"3 replicas, each in another zone; the metadata is not redundant until three etcd members are up",
		},
		{
			&metav1.Pool{Replicas: 3, Zones: three[:2]},
			[]*metav1.EtcdMember{voter, voter, {}},
			"reduced: 3 replicas need as many zones, and 2 are up; the metadata is not redundant until three etcd members are up",
		},
	} {
		state := &clusterState{status: &metav1.ClusterStatusReply{Etcd: c.etcd}, pools: []*metav1.Pool{c.pool}}
		if got := state.redundancy(machine.Default()); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

// TestPortalBehindAdvertise: hosts would not be told of a new portal, so it is refused.
func TestPortalBehindAdvertise(t *testing.T) {
	cfg := machine.Default()
	cfg.IdentityDir = t.TempDir()
	cfg.Name = "m1"
	cfg.Zone = "m1"
	cfg.Address = "10.0.0.1"
	cfg.Overrides = map[string]map[string]any{"gateway": {"advertise": []string{"192.0.2.1:3260"}}}
	for portal, refused := range map[string]bool{"10.0.0.1": false, "10.1.0.1": true} {
		r := &run{Options: &Options{Portals: []string{portal}, Force: true}, current: cfg}
		if _, err := r.planMove(t.Context()); (err != nil) != refused || refused && !strings.Contains(err.Error(), "overrides.gateway.advertise") {
			t.Errorf("--portal %s: %v", portal, err)
		}
	}
}
