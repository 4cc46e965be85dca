package chunkserver

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskmarker"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// checkMounted rejects a data directory whose disk is not mounted. It writes nothing.
func (s *Server) checkMounted() error {
	if s.opts.IdentityDir == "" {
		return nil
	}
	m, err := diskmarker.For(s.cfg.Dir, s.opts.IdentityDir)
	if err != nil {
		return fmt.Errorf("chunkserver: %w", err)
	}
	uuid, err := heartbeat.ReadUUID(s.opts.FS, s.cfg.Dir)
	if err != nil {
		return err
	}
	confirm := "ashlar chunkserver init " + shellWord(m.Dir)
	if s.opts.IdentityDir != trust.DefaultDir {
		confirm += " --identity-dir " + shellWord(s.opts.IdentityDir)
	}
	switch mount, err := m.Unmounted(uuid); {
	case mount != "":
		return fmt.Errorf("chunkserver: %s does not hold this chunkserver's data: is the disk mounted? It used to be mounted at %s, "+
			"and nothing is mounted there now. Mount the disk, or a new one, and start the chunkserver again. "+
			"To store data in this directory without a disk of its own, run: %s", m.Dir, mount, confirm)
	case uuid == [16]byte{} && errors.As(err, new(*smallfile.DamagedError)):
		return fmt.Errorf("chunkserver: %s is empty: is the disk mounted? The chunkserver cannot tell, because %w. "+
			"If this is a new disk, run: %s", m.Dir, err, confirm)
	case err != nil:
		s.log.Warn("cannot check whether the disk is mounted", zap.Error(err))
	}
	return nil
}

// rememberMount stores the marker for checkMounted. A read-only identity-dir does not keep the chunkserver from serving.
func (s *Server) rememberMount(uuid [16]byte) {
	if s.opts.IdentityDir == "" {
		return
	}
	m, err := diskmarker.For(s.cfg.Dir, s.opts.IdentityDir)
	if err == nil {
		err = m.Store(uuid)
	}
	if err != nil {
		s.log.Warn("cannot remember where the disk is mounted, so an empty mount point will be taken for a new disk: "+
			"make identity-dir writable for the chunkserver", zap.Error(err))
	}
}

// InitDir confirms that a chunkserver may start in dir although its former disk is not mounted. identityDir is the
// chunkserver's identity-dir. InitDir reports whether the chunkserver would have refused the directory. It changes nothing
// in dir.
func InitDir(dir, identityDir string) (refused bool, err error) {
	m, err := diskmarker.For(dir, identityDir)
	if err != nil {
		return false, err
	}
	uuid, err := heartbeat.ReadUUID(vfs.OS(), dir)
	if err != nil {
		return false, err
	}
	mount, err := m.Unmounted(uuid)
	if mount == "" && !errors.As(err, new(*smallfile.DamagedError)) {
		return false, err
	}
	return true, m.Remove()
}

// shellWord quotes a path for a POSIX shell if necessary.
func shellWord(path string) string { return action.QuoteUnless(path, "/._-") }
