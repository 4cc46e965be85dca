package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// slotsMax is the number of key slots in a LUKS2 header.
const slotsMax = 32

// Rekey gives an encrypted device the current passphrase of h.Source, and removes the earlier ones. The device may be in use. Its
// volume key does not change, and neither do key slots that the administrator has added. The steps are:
//
//  1. A key slot for the current passphrase is added, synced and tested.
//  2. The key file gets that passphrase.
//  3. The slots of the earlier passphrases are removed.
//
// Wherever it is interrupted, the key file opens the disk, and so does one of the source's passphrases. The next call finishes the
// work. Nothing changes while the current passphrase is unsaved, or if none opens the disk.
func (h Host) Rekey(ctx context.Context, device, uuid string) error {
	all, err := h.passphrases(ctx, uuid)
	if err != nil {
		return err
	}
	if all.Unsaved {
		return errUnsaved
	}
	if err := all.addCurrent(ctx, device); err != nil {
		return err
	}
	if err := h.storeKey(h.keyFile(uuid), []byte(all.Current)); err != nil {
		return err
	}
	for _, earlier := range all.Earlier {
		if earlier == all.Current {
			continue
		}
		if err := removePassphrase(ctx, device, earlier); err != nil {
			return err
		}
	}
	return syncPath(device)
}

// addCurrent takes step 1.
func (p Passphrases) addCurrent(ctx context.Context, device string) error {
	existing, err := p.opening(ctx, device)
	if err != nil {
		return err
	}
	if existing != p.Current {
		err := cryptsetup(ctx, existing+"\n"+p.Current+"\n", "luksAddKey", "--batch-mode", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", device)
		if err != nil {
			return fmt.Errorf("cannot add a key slot to %s: %w", device, err)
		}
	}
	if err := syncPath(device); err != nil {
		return err
	}
	_, err = Passphrases{Current: p.Current}.opening(ctx, device)
	return err
}

// removePassphrase removes all key slots that a passphrase opens.
func removePassphrase(ctx context.Context, device, passphrase string) error {
	for range slotsMax {
		if ok, err := opens(ctx, device, passphrase); !ok {
			return err
		}
		if err := cryptsetup(ctx, passphrase, "luksRemoveKey", "--batch-mode", "--key-file=-", device); err != nil {
			return fmt.Errorf("cannot remove a key slot from %s: %w", device, err)
		}
	}
	return fmt.Errorf("%s keeps a key slot that was removed: replace the disk", device)
}

func syncPath(device string) error {
	f, err := os.Open(device)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
