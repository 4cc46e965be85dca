package setup

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// This file tells "ashlar recover" what this machine has. It changes nothing, and takes no lock.

// Local is the state of this machine.
type Local struct {
	// Config is nil if the machine is not set up.
	Config *machine.Config
	// Recovering means that a recovery from the data disks is unfinished.
	Recovering bool
}

// Survey returns the state of this machine. It fails on a copy of another machine, and if the machine is set up in another
// cluster than that of the named disks.
func Survey(ctx context.Context, named []string) (Local, error) {
	cfg, err := machine.Load(machine.DefaultFile)
	if errors.Is(err, fs.ErrNotExist) {
		cfg, err = nil, nil
	}
	if err != nil {
		return Local{}, err
	}
	j, err := readJournal()
	if err != nil {
		return Local{}, err
	}
	local := Local{Config: cfg, Recovering: j != nil && j.Recovery != nil}
	if cfg == nil || local.Recovering {
		return local, nil
	}
	if err := cfg.CheckOriginal(ctx); err != nil {
		return Local{}, err
	}
	r := &run{Options: &Options{Disks: named}, host: disks.ThisHost(), current: cfg}
	return local, r.checkOwnDisks(ctx)
}

// FindDisks returns the devices and directories of this machine that have the data of a cluster, or are encrypted by one.
func FindDisks(ctx context.Context) []string {
	host := disks.ThisHost()
	paths := host.UnusedEncryptedDisks(ctx)
	for _, d := range host.Search(ctx) {
		if !slices.Contains(paths, d.Path) {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// Backup is an intact metadata backup.
type Backup struct {
	File string
	Time time.Time
}

// ReadBackup verifies a metadata backup. If cfg is not nil, it must be one of that machine's cluster.
func ReadBackup(cfg *machine.Config, file string) (*Backup, error) {
	c, err := readCopy(file, lostCluster(cfg))
	if err != nil {
		return nil, fmt.Errorf(`cannot use %s (%w): name a file that "ashlar metadata backup" has written, or leave out --metadata-file`, file, err)
	}
	return &Backup{file, c.Time}, nil
}

// NewestBackup returns the newest intact one of some files and of the automatic backups on this machine, or nil. cfg is nil if the
// machine is not set up.
func NewestBackup(cfg *machine.Config, files []string) *Backup {
	cluster := lostCluster(cfg)
	newest := newestOf(nil, slices.Concat(files, automaticBackups(cfg, cluster)), cluster)
	if newest == nil {
		return nil
	}
	return &Backup{newest.file, newest.Time}
}

// lostCluster returns the cluster of a machine, or zero if that is unknown.
func lostCluster(cfg *machine.Config) (cluster [16]byte) {
	if cfg != nil {
		copy(cluster[:], ownClusterID(cfg))
	}
	return cluster
}

// automaticBackups returns the files in which this machine's chunkservers and metaserver keep the metadata.
func automaticBackups(cfg *machine.Config, cluster [16]byte) (files []string) {
	if cfg == nil {
		return nil
	}
	var dirs []string
	for _, d := range cfg.Disks {
		if disks.Inspect(d.Dir).Owner.ID != 0 { // it does not hang
			dirs = append(dirs, filepath.Join(d.Dir, "records"))
		}
	}
	if state, err := machine.Status(cfg); err == nil && state.Daemon(string(trust.Metaserver)) != nil {
		dirs = append(dirs, filepath.Join(state.Daemon(string(trust.Metaserver)).GetDir(), "records", hex.EncodeToString(cluster[:])))
	}
	for _, dir := range dirs {
		found, _ := copiesIn(dir) // the other directories may have one
		files = append(files, found...)
	}
	return files
}
