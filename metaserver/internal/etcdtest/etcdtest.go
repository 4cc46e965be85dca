// Package etcdtest runs an embedded etcd for the tests of a package. Only tests import it.
package etcdtest

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/scripts/freeport"
)

// shared is the etcd of all tests of a package.
var shared struct {
	dir  string
	etcd *embed.Etcd
}

// Endpoint returns the address of the etcd that all tests share. It starts etcd on the first call rather than in
// TestMain, because package testing still assigns os.Stderr, which etcd reads, after TestMain has started.
var Endpoint = sync.OnceValue(func() string {
	port, err := freeport.Find(1)
	if err != nil {
		panic(err)
	}
	if shared.etcd, err = embed.StartEtcd(Config(shared.dir, port)); err != nil {
		panic(err)
	}
	<-shared.etcd.Server.ReadyNotify()
	return shared.etcd.Clients[0].Addr().String()
})

// Config returns the configuration of a fast etcd with its data in dir. It logs only fatal errors.
func Config(dir string, peerPort int) *embed.Config {
	cfg := embed.NewConfig()
	cfg.Dir, cfg.LogLevel, cfg.UnsafeNoFsync, cfg.TickMs, cfg.ElectionMs = filepath.Join(dir, "data"), "fatal", true, 20, 200
	client := url.URL{Scheme: "http", Host: "127.0.0.1:0"}
	peer := url.URL{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", peerPort)}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	return cfg
}

// Main runs the tests of a package and returns their exit status. Tests use fixed names in etcd, so Main empties etcd
// after each round of -count.
func Main(m *testing.M) (code int) {
	dir, err := os.MkdirTemp("", "etcd")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	shared.dir = dir
	defer func() {
		if shared.etcd != nil {
			shared.etcd.Close()
		}
	}()
	flag.Parse()
	rounds, err := strconv.Atoi(flag.Lookup("test.count").Value.String())
	if err != nil {
		panic(err)
	}
	if err := flag.Set("test.count", "1"); err != nil {
		panic(err)
	}
	for range rounds {
		if failed := m.Run(); failed != 0 {
			code = failed
		}
		if err := empty(); err != nil {
			panic(err)
		}
	}
	return code
}

// empty removes all keys.
func empty() error {
	if shared.etcd == nil {
		return nil
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{Endpoint()}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Delete(context.Background(), "\x00", clientv3.WithFromKey())
	return err
}
