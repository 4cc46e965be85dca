package metaserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// A metaserver that wins the election but cannot serve the metadata steps down, so that another one is elected. It
// reports the reason to callers and writes it to its own key in etcd, from which the active metaserver adds it to the
// cluster status.

const (
	// blockedPause is how long a blocked metaserver stays out of the election before it retries.
	blockedPause = 5 * time.Second
	// blockedTTL is the lifetime of the key. A metaserver that is still blocked writes it again.
	blockedTTL = 20 * time.Second
	// blockedMax limits the number of keys that are read, and blockedTimeout the time to read them.
	blockedMax, blockedTimeout = 16, time.Second
)

// blocker is the error of a term that cannot start until an administrator intervenes.
type blocker struct {
	text string
	// empty is set if etcd has no usable metadata, so a backup may be restored.
	empty bool
	// backup is the path of this metaserver's newest backup of the lost metadata, or empty.
	backup string
}

func (h *blocker) Error() string { return h.text }

// Pause implements election.Pausing.
func (h *blocker) Pause() time.Duration { return blockedPause }

func (s *Server) blockedPrefix() string { return s.prefix() + "/hindered/" }

// opened records whether a term could start. It returns err, as a *blocker if an administrator has to intervene.
func (s *Server) opened(ctx context.Context, err error) error {
	var foreign *topology.ForeignError
	var h *blocker
	switch {
	case errors.As(err, &foreign) && foreign.Found == (topology.ClusterID{}):
		h = &blocker{empty: true, text: foreign.Error() + ": restore it with ashlar recover. " + s.whereCopies(foreign.Want) +
			" See docs/disaster-recovery.md. To start a new cluster instead, remove " + s.cfg.clusterFile()}
		_, h.backup, _ = s.copies.newest(foreign.Want)
	case errors.As(err, &foreign):
		h = &blocker{text: foreign.Error() + ": correct the etcd setting. To have this metaserver serve the other cluster instead, remove " + s.cfg.clusterFile()}
	case !errors.As(err, &h):
		s.blocked.Store(nil)
		return err
	}
	s.blocked.Store(h)
	ctx, cancel := context.WithTimeout(ctx, blockedTTL)
	defer cancel()
	if err := s.publish(ctx, h); err != nil {
		s.log.Debug("cannot publish why this metaserver is not active", zap.Error(err))
	}
	return h
}

// whereCopies returns a hint on where to find a backup of the metadata.
func (s *Server) whereCopies(id topology.ClusterID) string {
	if f, path, ok := s.copies.newest(id); ok {
		return fmt.Sprintf("This machine has a metadata backup from %v UTC: %s. Chunkservers may have a newer one in DIR/records.", f.Time.UTC().Format(time.DateTime), path)
	}
	return "Chunkservers have metadata backups in DIR/records."
}

func (s *Server) publish(ctx context.Context, h *blocker) error {
	value, err := json.Marshal(clusterview.Blocked{Name: s.cfg.name(), Why: h.text})
	if err != nil {
		return err
	}
	lease, err := etcdclient.Write(ctx, s.etcd, func(ctx context.Context, c *clientv3.Client) (*clientv3.LeaseGrantResponse, error) {
		return c.Grant(ctx, int64(blockedTTL/time.Second))
	})
	if err != nil {
		return err
	}
	_, err = etcdclient.Write(ctx, s.etcd, func(ctx context.Context, c *clientv3.Client) (*clientv3.PutResponse, error) {
		return c.Put(ctx, s.blockedPrefix()+s.cfg.advertised(), string(value), clientv3.WithLease(lease.ID))
	})
	return err
}

// why returns the reason why this metaserver cannot become active, or "" if nothing blocks it.
func (s *Server) why() string {
	if h := s.blocked.Load(); h != nil {
		return h.text
	}
	if err := s.etcd.Problem(); err != nil {
		return err.Error()
	}
	return ""
}

// metadataLost reports whether this metaserver waits for a restore, and returns the path of its newest backup, if it has one.
func (s *Server) metadataLost() (backup string, lost bool) {
	h := s.blocked.Load()
	if h == nil || !h.empty {
		return "", false
	}
	return h.backup, true
}

// blockedOthers returns the other metaservers that were recently blocked, or nil if etcd does not respond.
func (s *Server) blockedOthers(ctx context.Context) []clusterview.Blocked {
	ctx, cancel := context.WithTimeout(ctx, blockedTimeout)
	defer cancel()
	r, err := s.etcd.Get(ctx, s.blockedPrefix(), clientv3.WithPrefix(), clientv3.WithLimit(blockedMax))
	if err != nil {
		return nil
	}
	var out []clusterview.Blocked
	for _, kv := range r.Kvs {
		var h clusterview.Blocked
		if json.Unmarshal(kv.Value, &h) == nil && h.Name != s.cfg.name() { // this one is active by now
			out = append(out, h)
		}
	}
	return out
}
