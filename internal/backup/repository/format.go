package repository

import (
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// The formats of a repository. They differ in what a backup writes. This release reads both in any repository.
const (
	// FormatExtents stores a whole extent if one of its blocks has changed. Every release can use it.
	FormatExtents = 1
	// FormatBlocks stores only the changed blocks, with their hashes, and stores manifests and indexes twice.
	FormatBlocks = 2
	// FormatNewest is the newest format that this release knows.
	FormatNewest = FormatBlocks
)

// Format returns the format that the repository had when it was opened or upgraded.
func (r *Repository) Format() int { return r.format }

func checkFormat(format int) error {
	if format < FormatExtents || format > FormatNewest {
		return fmt.Errorf("%w: there is no repository format %d; the newest is %d", ErrInvalid, format, FormatNewest)
	}
	return nil
}

// Upgrade raises the format, unless it is that high already. It changes only ashlar.json, so steps of other processes
// may continue in the older format. It must not run beside other calls of r.
func (r *Repository) Upgrade(ctx context.Context, format int) error {
	if err := checkFormat(format); err != nil || format <= r.format {
		return err
	}
	next := r.config()
	next.Format = format
	text := mustJSON(next)
	err := r.bucket.Put(ctx, configName, append(text, '\n'))
	if err == nil {
		err = r.readConfig(ctx)
	}
	if errors.Is(err, bucket.ErrDenied) || errors.Is(err, bucket.ErrExists) || err == nil && r.format < format {
		return fmt.Errorf("%w: the storage does not let %s be replaced. With credentials that may, store this line as that file, and repeat the command: %s",
			bucket.ErrDenied, configName, text)
	}
	return err
}
