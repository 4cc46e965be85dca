package chunkserver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Installing a package restarts nothing, so a reboot may start this release among daemons of 0.5.0 or an earlier one. The
// old package must then work again on that machine. A store in format 6 proves that the cluster has reached level.Oldest.
// Without one, the chunkserver stores nothing and does not register until a metaserver has reported that level.

// levelTimeout limits one request for the cluster's level, and levelPause separates two requests.
const levelTimeout, levelPause = 5 * time.Second, 500 * time.Millisecond

// HasOldFormat reports whether a data directory has a format below 6, from before level.Oldest. It fails for a
// directory that is missing or has no store. It reads one small file and writes nothing, so the chunkserver may be running.
func HasOldFormat(dir string) (bool, error) { return blockstore.HasOldFormat(vfs.OS(), dir+"/store") }

// awaitLevelIfOld waits for level.Oldest if the store may have an old format. Call it before listening, so that the old
// daemons see a chunkserver that is down, and not one that hangs.
func (s *Server) awaitLevelIfOld(ctx context.Context, p *parts) error {
	dir := s.cfg.Dir + "/store"
	if !blockstore.Exists(s.opts.FS, dir) {
		return nil // see awaitLevelIfBlank
	}

	// An unreadable store may be old, and the error may pass. If it lasts, blockstore.Open reports it.
	old, err := blockstore.HasOldFormat(s.opts.FS, dir)
	if old || err != nil {
		return s.awaitLevel(ctx, p, old)
	}
	return nil
}

// awaitLevelIfBlank waits for level.Oldest if there is no store yet, because a new one has format 6.
func (s *Server) awaitLevelIfBlank(ctx context.Context, p *parts) error {
	if blockstore.Exists(s.opts.FS, s.cfg.Dir+"/store") {
		return nil
	}
	return s.awaitLevel(ctx, p, false)
}

// awaitLevel returns nil once a metaserver has reported level.Oldest or a higher level, and an error only if ctx is done.
// tooOld means that the cluster counts as too old even while no metaserver responds.
func (s *Server) awaitLevel(ctx context.Context, p *parts, tooOld bool) error {
	if p.meta == nil { // a static cluster has no other daemons
		return nil
	}
	defer s.setWaiting(nil)

	reason := fmt.Errorf("chunkserver: %w", level.ErrTooOld)
	if tooOld {
		s.setWaiting(reason)
	}
	for toldOld, toldWaiting := false, false; ; {
		attempt, cancel := context.WithTimeout(ctx, levelTimeout)
		err := p.meta.CheckLevel(attempt)
		cancel()
		if err == nil {
			return nil
		}

		reportedOld := errors.Is(err, level.ErrTooOld)
		if (tooOld || reportedOld) && !toldOld && ctx.Err() == nil {
			s.setWaiting(reason)
			s.log.Error("not serving until the cluster is upgraded", zap.Error(level.ErrTooOld))
			toldOld = true
		}
		if !reportedOld && !toldWaiting {
			s.log.Info("waiting to be registered", zap.Error(err))
			toldWaiting = true
		}

		if wait.Sleep(ctx, levelPause) != nil {
			return fmt.Errorf("chunkserver: not registered: %w", err)
		}
	}
}

func (s *Server) setWaiting(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.waiting = reason
}
