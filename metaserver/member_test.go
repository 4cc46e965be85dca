package metaserver_test

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// memberEnv tells the test's program that it is to be a member of an etcd of three: "NUMBER PORT DIR".
const memberEnv = "METASERVER_TEST_MEMBER"

// etcdMembers is the size of the etcd of these tests.
const etcdMembers = 3

// memberURL is where a member listens for clients, or for the other members.
func memberURL(port, number int, peer bool) url.URL {
	port += 2 * number
	if peer {
		port++
	}
	return url.URL{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", port)}
}

// etcdMember is a member of an etcd with the times that etcd has by default. It ends with its standard input.
func etcdMember(env string) int {
	var number, port int
	cfg := embed.NewConfig()
	if _, err := fmt.Sscan(env, &number, &port, &cfg.Dir); err != nil {
		return 1
	}
	cfg.Name = fmt.Sprint("m", number)
	cfg.LogLevel = "fatal"
	cfg.UnsafeNoFsync = true
	cfg.BcryptCost = 4 // a quick login
	client, peer := memberURL(port, number, false), memberURL(port, number, true)
	cfg.ListenClientUrls = []url.URL{client}
	cfg.AdvertiseClientUrls = []url.URL{client}
	cfg.ListenPeerUrls = []url.URL{peer}
	cfg.AdvertisePeerUrls = []url.URL{peer}
	var all []string
	for i := range etcdMembers {
		u := memberURL(port, i, true)
		all = append(all, fmt.Sprintf("m%d=%s", i, u.String()))
	}
	cfg.InitialCluster = strings.Join(all, ",")
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer e.Close()
	_, _ = io.Copy(io.Discard, os.Stdin)
	return 0
}

// processes is an etcd whose members are processes.
type processes struct {
	t         *testing.T
	endpoints []string
	cmds      []*exec.Cmd
}

func startMembers(t *testing.T) *processes {
	t.Helper()
	port, err := freeport.Find(2 * etcdMembers)
	if err != nil {
		t.Fatal(err)
	}
	m := &processes{t: t}
	for i := range etcdMembers {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %d %s", memberEnv, i, port, t.TempDir()))
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a stopped process notices nothing itself
		if _, err := cmd.StdinPipe(); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		})
		u := memberURL(port, i, false)
		m.cmds, m.endpoints = append(m.cmds, cmd), append(m.endpoints, u.Host)
	}
	eventually(t, "etcd has a leader", func() bool { return m.leader() >= 0 })
	return m
}

// leader returns the number of the member that leads, -1 while none is known.
func (m *processes) leader() int {
	for i, e := range m.endpoints {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{e}, Logger: zap.NewNop()})
		if err != nil {
			m.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(m.t.Context(), time.Second)
		r, err := c.Status(ctx, e)
		cancel()
		c.Close()
		if err == nil && r.Leader == r.Header.MemberId {
			return i
		}
	}
	return -1
}

// addUser turns on authentication, and has cfg log in with the role root.
func (m *processes) addUser(cfg *metaserver.Config) {
	t, ctx := m.t, m.t.Context()
	c := must(clientv3.New(clientv3.Config{Endpoints: m.endpoints, Logger: zap.NewNop()}))(t)
	defer c.Close()
	must(c.UserAdd(ctx, "root", "secret"))(t)
	must(c.UserGrantRole(ctx, "root", "root"))(t)
	must(c.AuthEnable(ctx))(t)
	cfg.EtcdPasswordFile = filepath.Join(t.TempDir(), "password")
	cfg.EtcdUser = "root"
	if err := os.WriteFile(cfg.EtcdPasswordFile, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestMemberIsLost loses one member of an etcd of three, in three ways, while changes are made: all are made, in the same term.
// With users, the lost member is the one that the metaserver asks first.
func TestMemberIsLost(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		name          string
		leader, users bool
		signal        syscall.Signal
		short         bool
	}{
		{"a follower hangs", false, false, syscall.SIGSTOP, false},
		{"the leader hangs", true, false, syscall.SIGSTOP, true},
		{"the leader dies", true, false, syscall.SIGKILL, false},
		{"a follower hangs, with users", false, true, syscall.SIGSTOP, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() {
				if !c.short {
					t.Skip("long test: run make test-long")
				}
				t.Parallel()
			}
			m := startMembers(t)
			cfg := testConfig()
			cfg.Etcd = m.endpoints
			cfg.Lease = time.Minute // a busy machine must not end the term
			lost := m.leader()
			if !c.leader {
				lost = (lost + 1) % etcdMembers
			}
			if c.users {
				m.addUser(&cfg)
				cfg.Etcd = slices.Concat(m.endpoints[lost:], m.endpoints[:lost])
			}
			d := start(t, cfg, metaserver.Options{})
			eventually(t, "it is active", d.Active)
			term := d.Term()
			admin := onlyTo(t, d.address)
			var longest time.Duration
			for i := range 150 {
				if i == 20 {
					if err := m.cmds[lost].Process.Signal(c.signal); err != nil {
						t.Fatal(err)
					}
				}
				at := time.Now()
				iqn := fmt.Sprintf("iqn.2026-11.com.example:%d", i)
				if _, err := admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}); err != nil {
					t.Fatalf("change %d, after %v: %v", i, time.Since(at), err)
				}
				longest = max(longest, time.Since(at))
				time.Sleep(10 * time.Millisecond)
			}
			t.Logf("the longest change took %v", longest.Round(time.Millisecond))
			if d.Term() != term {
				t.Error("the term has ended")
			}
		})
	}
}
