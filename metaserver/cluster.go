package metaserver

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// The data directory holds the cluster id, in hexadecimal, in a file named after the cluster. A metaserver that finds
// etcd empty thus knows that the metadata is lost, and does not create a new cluster.

// learnEvery is the interval between a standby's attempts to read the cluster id from etcd.
const learnEvery = 5 * time.Second

// clusterFile returns the path of the cluster id file, or "" if there is no data directory.
func (c *Config) clusterFile() string {
	if c.Dir == "" {
		return ""
	}
	return filepath.Join(c.Dir, "cluster-"+c.Cluster)
}

// readCluster returns the cluster id in file, or zero if there is no such file.
func readCluster(file string) (id topology.ClusterID, err error) {
	if file == "" {
		return id, nil
	}
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return id, nil
	}
	if err != nil {
		return id, fmt.Errorf("dir: %w", err)
	}
	if id, err = parseCluster(strings.TrimSpace(string(text))); err != nil {
		return id, fmt.Errorf("dir: %s does not contain a cluster id: remove the file if etcd has this cluster's metadata", file)
	}
	return id, nil
}

// parseCluster parses a hexadecimal cluster id.
func parseCluster(text string) (id topology.ClusterID, err error) {
	b, err := hex.DecodeString(text)
	if err == nil && len(b) != len(id) {
		err = hex.ErrLength
	}
	copy(id[:], b)
	return id, err
}

// writeCluster durably writes a cluster id to file.
func writeCluster(file string, id topology.ClusterID) error {
	return atomicfile.Write(file, fmt.Appendln(nil, id), 0o600)
}

// learnCluster writes the cluster id to the data directory as soon as etcd has one, and again if the file is removed to
// start a new cluster. It returns when ctx is done.
func (s *Server) learnCluster(ctx context.Context) {
	file := s.cfg.clusterFile()
	if file == "" {
		return
	}
	for last := ""; ; {
		if err := s.learnOnce(ctx, file); err != nil && err.Error() != last {
			last = err.Error()
			s.log.Warn("cannot save the cluster id: if etcd loses the metadata, this metaserver may create a new cluster", zap.Error(err))
		}
		if wait.Sleep(ctx, learnEvery) != nil {
			return
		}
	}
}

func (s *Server) learnOnce(ctx context.Context, file string) error {
	if id, err := readCluster(file); err != nil || id != (topology.ClusterID{}) {
		return nil //nolint:nilerr // term.open reports this error as a blocker
	}
	id, err := s.recorded(ctx)
	if err != nil || id == (topology.ClusterID{}) {
		return nil //nolint:nilerr // etcd may respond later
	}
	return writeCluster(file, id)
}

// recorded returns the cluster id stored in etcd, or zero if there is none.
func (s *Server) recorded(ctx context.Context) (topology.ClusterID, error) {
	return etcdclient.Read(ctx, s.etcd, func(ctx context.Context, c *clientv3.Client) (topology.ClusterID, error) {
		return topology.ReadCluster(ctx, c, s.prefix())
	})
}
