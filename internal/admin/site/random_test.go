package site_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/site"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

var seeds = flag.Uint64("seeds", 2, "number of seeds of TestRandomSites")

// secret is the content of every secret but the mutual ones and the URLs, which contain it.
const secret = "s3cr3t-s3cr3t"

// TestRandomSites applies a series of random files to one cluster, and that cluster's own file to a second one, which begins
// empty. Runs are killed at random calls. Both clusters must end with the same file.
func TestRandomSites(t *testing.T) {
	testenv.Slow(t)
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			cfg := testcluster.Small()
			cfg.Seed = seed
			testcluster.Test(t, cfg, func(t *testing.T, first *testcluster.Cluster) {
				cfg.Site = 1
				random := rand.New(rand.NewPCG(seed, 0))
				a := &rig{t: t, Cluster: first, random: random, dir: t.TempDir()}
				b := &rig{t: t, Cluster: testcluster.New(t, cfg), random: random, dir: t.TempDir()}
				g := &generator{Rand: random, repositories: t.TempDir(), sizes: map[string]int{}}
				for range 4 {
					a.converge(g.site())
					want := a.show()
					if changes := a.plan(want); len(changes) > 0 || strings.Contains(want, secret) {
						t.Fatalf("the cluster's own file has a secret, or the changes %v:\n%s", changes, want)
					}
					b.copyKeys(a)
					b.converge(want)
					if got := b.show(); got != want {
						t.Fatalf("the copy has\n%s\nand the original\n%s", got, want)
					}
				}
				if a.kills == 0 || b.kills == 0 {
					t.Errorf("%d and %d runs were killed", a.kills, b.kills)
				}
			})
		})
	}
}

// rig applies files to a cluster. It is also the connection of a run, which it kills.
type rig struct {
	*testcluster.Cluster
	grpc.ClientConnInterface

	t      *testing.T
	random *rand.Rand
	dir    string
	// callsLeft counts down to the kill, unless it is 0.
	callsLeft atomic.Int64
	kills     int
}

var errKilled = status.Error(codes.Canceled, "killed")

// Invoke loses the request or the reply of the last call, and sometimes the metaserver too.
func (r *rig) Invoke(ctx context.Context, method string, q, reply any, options ...grpc.CallOption) error {
	if r.callsLeft.Add(-1) != 0 {
		return r.Client.Conn().Invoke(ctx, method, q, reply, options...)
	}
	if r.random.IntN(3) > 0 {
		_ = r.Client.Conn().Invoke(ctx, method, q, reply, options...)
	}
	r.kills++
	if r.random.IntN(8) == 0 {
		m := r.Active()
		m.Kill()
		m.Start()
		r.AwaitStatus("a status", time.Minute, func(*metav1.ClusterStatusReply) bool { return true })
	}
	return errKilled
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) connect() *site.Cluster {
	r.callsLeft.Store(0)
	return &site.Cluster{
		Admin: metav1.NewAdminClient(r), Trust: metav1.NewTrustClient(r), Timeout: time.Minute,
		Note: func(string, ...any) {}, Pending: func([]string, []uint64) {},
	}
}

func (r *rig) show() string {
	text, err := site.Show(r.t.Context(), r.connect())
	r.must(err)
	return text
}

func (r *rig) plan(text string) []*site.Change {
	f, err := site.Read("site.yaml", r.dir, []byte(text))
	r.must(err)
	changes, err := site.Plan(r.t.Context(), r.connect(), f, true)
	if err != nil {
		r.t.Fatalf("%v\n%s", err, text)
	}
	return changes
}

func (r *rig) make(c *site.Change) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Minute)
	defer cancel()
	return c.Make(ctx, true)
}

// converge repeats a run until one is not killed. Nothing may be left to do then.
func (r *rig) converge(text string) {
	r.writeSecrets(text)
	for killed := true; killed; {
		changes := r.plan(text)
		r.callsLeft.Store(1 + r.random.Int64N(12))
		failed, err := site.Run(changes, r.make, func(*site.Change) {})
		killed = errors.Is(err, errKilled)
		if err != nil && !killed {
			r.t.Fatalf("%s: %v\n%s", failed, err, text)
		}
	}
	if changes := r.plan(text); len(changes) > 0 {
		r.t.Fatalf("a second run has the changes %v:\n%s", changes, text)
	}
	r.checkTokens()
}

var secretFile = regexp.MustCompile(`secrets/[\w.-]+\.(chap|mutual|url|password)\b`)

func (r *rig) writeSecrets(text string) {
	r.must(os.MkdirAll(filepath.Join(r.dir, "secrets"), 0o700))
	for _, m := range secretFile.FindAllStringSubmatch(text, -1) {
		content := map[string]string{"mutual": "m", "url": "http://127.0.0.1:1/"}[m[1]] + secret + "\r\n"
		r.must(os.WriteFile(filepath.Join(r.dir, m[0]), []byte(content), 0o600))
	}
}

func (r *rig) copyKeys(from *rig) {
	r.writeSecrets("")
	keys, _ := filepath.Glob(filepath.Join(from.dir, "secrets/*.key"))
	for _, path := range keys {
		key, err := os.ReadFile(path)
		r.must(err)
		r.must(os.WriteFile(filepath.Join(r.dir, "secrets", filepath.Base(path)), key, 0o600))
	}
}

// checkTokens checks that each user's file has a token that works, and deletes the files of removed users.
func (r *rig) checkTokens() {
	list, err := r.Client.Trust().ListUsers(r.t.Context(), &metav1.ListUsersRequest{})
	r.must(err)
	for _, name := range userNames {
		path := filepath.Join(r.dir, "secrets", name+".token")
		if !slices.ContainsFunc(list.GetUsers(), func(u *metav1.User) bool { return u.GetName() == name }) {
			r.must(os.RemoveAll(path))
			continue
		}
		text, err := os.ReadFile(path)
		r.must(err)
		token, err := trust.ParseInvitation(string(text))
		r.must(err)
		client := r.DialUser(token, "10.0.9.9")
		_, err = client.Trust().ShowCaller(r.t.Context(), &metav1.ShowCallerRequest{})
		r.must(errors.Join(err, client.Close()))
	}
}

var (
	userNames   = []string{"anna", "k8s", "off"}
	volumeNames = []string{"db", "no", "1e3", "007", "null", "web.1", "true", "2026-01-01"}
)

// generator makes files, each of which can follow the earlier ones.
type generator struct {
	*rand.Rand
	repositories string
	// sizes has the volumes that exist, in MiB.
	sizes map[string]int
}

type mapping = map[string]any

func (g *generator) pick(choices ...any) any { return choices[g.IntN(len(choices))] }

// some returns m without a random part of the optional keys.
func (g *generator) some(m mapping, optional ...string) mapping {
	for _, key := range optional {
		if g.IntN(3) == 0 {
			delete(m, key)
		}
	}
	return m
}

func file(name string) mapping { return mapping{"file": "secrets/" + name} }

func (g *generator) site() string {
	volumes := g.volumes()
	text, _ := json.MarshalIndent(mapping{
		"pools": g.some(mapping{
			"default": g.some(mapping{"backup-share": 10 + g.IntN(91), "overcommit-max": g.pick(100, 99.5, "none")}, "backup-share", "overcommit-max"),
			"spare":   g.some(mapping{"replicas": 3, "reserve-volumes": g.pick(true, false)}, "reserve-volumes"),
		}, "spare"),
		"repositories": g.some(mapping{
			"main":  g.some(mapping{"url": g.repositories + "/main/", "key": file("main.key"), "scrub-days": g.IntN(40)}, "scrub-days"),
			"extra": mapping{"url": g.repositories + "/extra", "key": file("extra.key")},
		}, "extra"),
		"users": g.some(mapping{
			"anna": mapping{"role": "admin", "token-file": "secrets/anna.token", "password": file("anna.password")},
			"off":  mapping{"role": g.pick("viewer", "operator"), "token-file": "secrets/off.token", "expires": g.pick("never", "30d")},
			"k8s":  g.some(mapping{"role": "operator", "token-file": "secrets/k8s.token", "prefix": "k8s-", "quota": g.pick("1T", "5G")}, "quota"),
		}, userNames...),
		"volumes":           volumes,
		"host-groups":       g.groups(),
		"schedules":         g.schedules(),
		"default-schedules": g.some(mapping{"all volumes": g.schedule(), "tier=gold in pool default": g.schedule()}, "all volumes", "tier=gold in pool default"),
		"channels": g.some(mapping{
			"chat": mapping{"webhook": file("chat.url"), "severity": "critical"},
			"beat": mapping{"webhook": file("beat.url"), "heartbeat": "12h"},
			"mail": mapping{"email": []string{"b@example.com", "a@example.com"}, "smtp": "127.0.0.1:1"},
		}, "chat", "beat", "mail"),
		"settings": mapping{"metric-names": g.pick("shown", "hidden"), "encrypt-data": g.pick(true, false)},
	}, "", " ")
	return string(text)
}

func (g *generator) volumes() mapping {
	all := mapping{}
	for i, name := range volumeNames {
		if g.IntN(3) == 0 {
			continue
		}
		g.sizes[name] = max(1, g.sizes[name]+g.IntN(3))
		all[name] = g.some(mapping{
			"size": fmt.Sprint(g.sizes[name], "M"), "block-size": []int{512, 4096}[i%2], "chunk-size": []string{"16M", "1M", "64K"}[i%3],
			"reserve": g.IntN(4) == 0, "iops": g.pick(100, 5000, "none"), "bandwidth": g.pick("10M", 20000001), "burst": g.pick("90s", "1.5s"), "weight": 1 + g.IntN(200),
			"labels": g.some(mapping{"tier": g.pick("gold", "no", ""), "a/b": g.pick("x: y", "1.10", "größe #1")}, "tier", "a/b"),
		}, "reserve", "iops", "bandwidth", "burst", "weight")
		if v := all[name].(mapping); v["bandwidth"] == nil {
			delete(v, "burst")
		}
	}
	return all
}

func (g *generator) groups() mapping {
	all := mapping{}
	for n, name := range []string{"esx", "no", "iqn.2026-12.com.example:plain"} {
		hosts, luns := mapping{}, mapping{}
		for i := range 3 {
			host := g.pick(mapping{"chap": "generated"}, mapping{"chap": "none"}, mapping{"chap-user": g.pick("u", "v"), "chap-secret": file("h.chap")}).(mapping)
			if n == 0 && host["chap"] != "none" { // an omitted mutual-user would stay
				host["mutual-user"], host["mutual-secret"] = "target", file("h.mutual")
			}
			if i > 0 {
				host["name"] = fmt.Sprintf("%s%d-%d", g.pick("H", "node"), n, i)
			}
			if g.IntN(3) > 0 {
				hosts[fmt.Sprintf("iqn.2026-12.com.example:Host-%d-%d", n, i)] = host
			}
		}
		if n == 2 && g.IntN(2) == 0 {
			hosts["*"] = nil
		}
		for i, volume := range volumeNames { // a volume keeps its LUN, because the cluster refuses to reuse one
			if g.sizes[volume] > 0 && g.IntN(3) == 0 {
				luns[fmt.Sprint(i*31)] = mapping{"volume": volume, "read-only": (i+n)%3 == 0}
			}
		}
		if g.IntN(4) > 0 {
			all[name] = mapping{"shared": true, "hosts": hosts, "luns": luns}
		}
	}
	return all
}

func (g *generator) schedules() mapping {
	var members [3][]string
	for _, volume := range volumeNames {
		if n := g.IntN(5); n < len(members) && g.sizes[volume] > 0 {
			members[n] = append(members[n], volume)
		}
	}
	all := mapping{}
	for _, volumes := range members {
		if len(volumes) > 0 {
			all[strings.Join(volumes, ", ")] = g.schedule()
		}
	}
	return all
}

// schedule has rules that keep all snapshots of a test, because the cluster refuses to delete any.
func (g *generator) schedule() mapping {
	s := mapping{"every": g.pick("90m", "24h", "7d", "2mo"), "keep": g.pick("7d,50", []any{60, "4w"}), "backup": g.pick("main", "")}
	if s["every"] != "90m" {
		s["at"], s["time-zone"] = g.pick("2:30", "00:00"), g.pick("UTC", "Asia/Tokyo")
	}
	if s["backup"] != "" {
		s["keep-backups"] = g.pick("12mo,40", 70)
	}
	return g.some(s, "at", "time-zone", "keep-backups")
}
