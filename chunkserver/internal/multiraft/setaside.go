package multiraft

import (
	"crypto/sha256"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// SetAsideDir is the directory for copies of damaged blocks that may be outdated. Only an administrator uses or deletes them.
const SetAsideDir = "set-aside"

// setAsideMax bounds the files in SetAsideDir.
const setAsideMax = 4096

// setAside durably stores another replica's copy of a damaged block, so that a raft snapshot may overwrite that replica.
func (g *Group) setAside(block *blockstore.ChecksumError, data []byte) error {
	fsys, dir := g.host.cfg.FS, g.host.cfg.Dir+"/"+SetAsideDir
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	if len(names) >= setAsideMax {
		return fmt.Errorf("%s is full", dir)
	}

	// Versions of a block have equal checksums, so only a hash of the data keeps them apart.
	name := fmt.Sprintf("%s/volume-%d-chunk-%d-block-%d-%.4x", dir, uint64(block.Chunk.Volume), block.Chunk.Index, block.Block, sha256.Sum256(data))
	f, err := fsys.Open(name, vfs.ReadWrite|vfs.CreateMissing)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	err = errors.Join(err, f.Sync(), f.Close(), vfs.SyncDir(fsys, dir), vfs.SyncDir(fsys, g.host.cfg.Dir))
	if err != nil {
		return err
	}
	g.host.log.Warn("the only intact copy of a damaged block may be outdated, and was set aside so that writes can continue",
		zap.Uint64("copyset", uint64(g.id)), zap.String("file", name))
	return nil
}
