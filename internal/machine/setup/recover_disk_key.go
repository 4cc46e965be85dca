package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// parseKeyFile reads a recovery key file. It reads each file only once, because it may be a pipe.
func (r *run) parseKeyFile(file string) (recoverykey.Key, error) {
	if key, known := r.keyFiles[file]; known {
		return key, nil
	}
	text, err := format.ReadFile(file, recoverykey.SizeMax)
	if err != nil {
		return recoverykey.Key{}, fmt.Errorf("cannot read the recovery key: %w", err)
	}
	key, err := recoverykey.Parse(text)
	if err != nil {
		return recoverykey.Key{}, fmt.Errorf("cannot use %s: %w", file, err)
	}
	if r.keyFiles == nil {
		r.keyFiles = map[string]recoverykey.Key{}
	}
	r.keyFiles[file] = key
	return key, nil
}

// readDiskKey takes the disk key from the recovery key file, and checks that it opens the named disks. It comes first,
// because the metadata is on those disks.
func (r *run) readDiskKey(ctx context.Context, p *recoveryPlan) (err error) {
	encrypted := r.host.EncryptedDisks(r.Disks)
	if len(encrypted) > 0 && r.Recover.KeyFile == "" {
		if r.Ask == nil {
			return fmt.Errorf("%s is an encrypted disk, and only the recovery key file of its cluster opens it: add --recovery-key-file FILE", encrypted[0])
		}
		r.Recover.KeyFile, err = r.Ask(ctx, "Path of the recovery key file, which opens the encrypted disks", "")
		if err != nil {
			return err
		}
	}
	if r.Recover.KeyFile != "" {
		key, err := r.parseKeyFile(r.Recover.KeyFile)
		if err != nil && len(encrypted) > 0 { // otherwise chooseKey reports it
			return err
		}
		p.diskKey = key.Disk
	}
	switch {
	case p.diskKey == nil && len(encrypted) > 0:
		return fmt.Errorf("%s is an encrypted disk, but %s has no disk key: use a recovery key file that was written after the cluster "+
			"got its first encrypted disk", encrypted[0], r.Recover.KeyFile)
	case p.diskKey == nil && r.Encrypt != nil && *r.Encrypt:
		return errors.New("--encrypt needs a recovery key file with a disk key: leave it out, and add encrypted disks afterwards " +
			"with ashlar disk add")
	}
	r.host.Source = disks.DerivedFrom(p.diskKey)
	return r.host.CheckKeys(ctx, r.Disks)
}
