package metaserver

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// A metaserver that finds metadata below level.Oldest stays out of the election. It does not raise the level by itself: installing
// a package restarts nothing, so one reboot could start it among the daemons of an old release, and would lock them out for good.
//
// The administrator's command writes one key, and converts nothing. So it cannot be left half done.

// oldDaemonsQuiet is how long no old daemon must have called before the level is raised. Without an active metaserver, a chunkserver
// or gateway calls each metaserver in turn, with pauses of at most a second.
const oldDaemonsQuiet = 5 * time.Second

// offlineUpgrade raises a cluster that is below level.Oldest, while no metaserver is active. It implements metarpc.OfflineUpgrade.
type offlineUpgrade struct {
	s  *Server
	mu struct {
		sync.Mutex
		// waitingSince is zero unless the metadata is too old. It starts again when an old metaserver is seen, because the other
		// old daemons call only that one.
		waitingSince time.Time
		// oldDaemon describes the last old daemon that has called, at the time oldDaemonCalled.
		oldDaemon       string
		oldDaemonCalled time.Time
	}
}

// eligible returns a *blocker if the metadata is too old for this metaserver to campaign.
func (u *offlineUpgrade) eligible(ctx context.Context) error {
	err := metastore.CheckLevel(ctx, u.s.etcd, u.s.prefix())
	if err != nil && !errors.Is(err, level.ErrTooOld) {
		return err
	}

	u.mu.Lock()
	wasWaiting := !u.mu.waitingSince.IsZero()
	if err == nil {
		u.mu.waitingSince = time.Time{}
	} else if !wasWaiting {
		u.mu.waitingSince = time.Now()
	}
	u.mu.Unlock()

	if err != nil {
		return u.s.opened(ctx, &blocker{text: err.Error()})
	}
	if wasWaiting {
		u.s.blocked.Store(nil)
	}
	return nil
}

// Needed reports whether this metaserver waits for the offline upgrade.
func (u *offlineUpgrade) Needed() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return !u.mu.waitingSince.IsZero()
}

// OldDaemonCalled notes a call from a daemon that does not support level.Oldest.
func (u *offlineUpgrade) OldDaemonCalled(daemon string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mu.oldDaemon = daemon
	u.mu.oldDaemonCalled = time.Now()
}

// Finish raises the level, unless an old daemon is running. It does nothing if it is too early to know that, so the caller repeats
// the call until a metaserver is active.
func (u *offlineUpgrade) Finish(ctx context.Context) error {
	// No metaserver of this release is a candidate yet. Any other one may be in a term, during which the level is constant.
	if old := u.oldMetaservers(); len(old) > 0 {
		if !errors.Is(metastore.CheckLevel(ctx, u.s.etcd, u.s.prefix()), level.ErrTooOld) {
			return nil // the level has just been raised, and the candidates are new
		}
		u.mu.Lock()
		u.mu.waitingSince = time.Now()
		u.mu.Unlock()
		return stillRunning("a metaserver of an earlier release is running on " + strings.Join(old, ", "))
	}

	u.mu.Lock()
	listened, daemon, quiet := time.Since(u.mu.waitingSince), u.mu.oldDaemon, time.Since(u.mu.oldDaemonCalled)
	u.mu.Unlock()
	if quiet < oldDaemonsQuiet {
		return stillRunning(daemon + " runs an earlier release")
	}
	if listened < oldDaemonsQuiet {
		return nil
	}

	noCandidate := clientv3.Compare(clientv3.CreateRevision(u.s.electionPrefix()+"/"), "=", 0).WithPrefix()
	unblock := clientv3.OpDelete(u.s.blockedPrefix(), clientv3.WithPrefix())
	raised, err := metastore.RaiseToOldest(ctx, u.s.etcd, u.s.prefix(), noCandidate, unblock)
	if raised {
		u.s.log.Warn("feature level raised by the offline upgrade", zap.Uint32("level", uint32(level.Oldest)))
	}
	u.s.election.Hurry()
	return err
}

func (u *offlineUpgrade) oldMetaservers() (names []string) {
	for _, c := range u.s.election.Candidates() {
		names = append(names, c.Name)
	}
	return names
}

// stillRunning returns the refusal because of an old daemon.
func stillRunning(what string) error {
	return apierr.New(apierr.Precondition, "%s, so nothing was changed. Install this release there and restart it (systemctl restart ashlar), "+
		"or stop it. Then run this command again", what)
}
