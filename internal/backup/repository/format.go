package repository

import (
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// FormatNewest is the format in which backups are written, whatever ashlar.json says.
const FormatNewest = 2

// Format returns the format that ashlar.json had when the repository was opened or upgraded.
func (r *Repository) Format() int { return r.format }

// Upgrade stores FormatNewest in ashlar.json, unless that has it already. It must not run beside other calls of r.
func (r *Repository) Upgrade(ctx context.Context) error {
	if r.format == FormatNewest {
		return nil
	}
	next := r.config()
	next.Format = FormatNewest
	text := mustJSON(next)
	err := r.bucket.Put(ctx, configName, append(text, '\n'))
	if err == nil {
		err = r.readConfig(ctx)
	}
	if errors.Is(err, bucket.ErrDenied) || errors.Is(err, bucket.ErrExists) || err == nil && r.format < FormatNewest {
		return fmt.Errorf("%w: the storage does not let %s be replaced. With credentials that may, store this line as that file, and repeat the command: %s",
			bucket.ErrDenied, configName, text)
	}
	return err
}
