package etcdmember

import (
	"net/url"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

func TestTickFor(t *testing.T) {
	const fast, slow = time.Millisecond, 2 * time.Second
	type times = []time.Duration
	for _, c := range []struct {
		name    string
		own     time.Duration
		running times
		want    time.Duration
	}{
		{"all are fast", fast, times{fast, fast, fast}, normalTick},
		{"all are slow", slow, times{slow, slow, slow}, slowestTick},
		{"this one is slow", slow, times{slow, fast, fast}, slowestTick},
		{"another one is slow", fast, times{fast, slow, fast}, normalTick},
		{"both others are slow", fast, times{fast, slow, slow}, slowestTick},
		{"one is slow, and one is down", fast, times{fast, slow}, slowestTick},
		{"one is down", fast, times{fast, fast}, normalTick},
		{"a learner without contact", fast, nil, normalTick},
	} {
		if got := tickFor(c.own, c.running, 3); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestSyncMeter(t *testing.T) {
	var m syncMeter
	for i, c := range []struct {
		count   uint64
		seconds float64
		want    time.Duration
	}{{1, 2, 0}, {2, 4, 0}, {2, 4, 0}, {4, 10, 2 * time.Second}, {4, 10, 2 * time.Second}, {5, 10, 0}} {
		if got := m.add(c.count, c.seconds); got != c.want {
			t.Errorf("sample %d: got %v, want %v", i, got, c.want)
		}
	}
}

// TestEtcdInternals fails with a version of etcd that has renamed the metric or the ticker, or has another tick.
func TestEtcdInternals(t *testing.T) {
	o := &Options{Dir: t.TempDir(), Listen: freeport.Address(t), Advertise: "127.0.0.1:1", Log: zap.NewNop()}
	p, err := listen(o)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	before, _ := syncTotals()
	fatal := make(fatalHook, 1)
	cfg := embedConfig(o, p, url.URL{Scheme: "http", Host: "127.0.0.1:2"}, fatal)
	if tick := time.Duration(cfg.TickMs) * time.Millisecond; tick != normalTick {
		t.Errorf("etcd's tick is %v", tick)
	}
	cfg.TickMs, cfg.ElectionMs = 5000, 50000 // the longest that etcd allows
	e, err := startEtcd(cfg, fatal)
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	raftTicker(e.Server).Reset(10 * time.Millisecond)
	select {
	case <-e.Server.ReadyNotify():
	case <-time.After(guard):
		t.Fatal("etcd is not ready")
	}
	if count, _ := syncTotals(); count <= before {
		t.Error("no sync was counted")
	}
}
