package chunkserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/reservedspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/scrub"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// identityName is the file that says whose data a directory holds.
const identityName = "CHUNKSERVER"

// ownNames are the other entries that a chunkserver creates in its directory.
var ownNames = []string{
	"store", "log", "records", "GENERATION", "HISTORY", "LOST", "ORIGIN", "REVOKED", reservedspace.FileName, peerlist.Name,
	scrub.Name, probeName, multiraft.SetAsideDir,
}

// OtherEntry returns the name of an entry of a data directory that no chunkserver has created, or "".
func OtherEntry(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if name := strings.TrimSuffix(e.Name(), ".tmp"); name != identityName && name != "LOCK" && !slices.Contains(ownNames, name) {
			return e.Name(), nil
		}
	}
	return "", err
}

// EraseDir deletes the data of a stopped chunkserver, so that the directory is like a new one. Files of other programs
// stay. After an interruption, ReadDir still returns the owner.
func EraseDir(dir string) error {
	lock, err := vfs.OS().Lock(dir + "/LOCK")
	if err != nil {
		return fmt.Errorf("cannot erase %s, which a chunkserver may be using: %w", dir, err)
	}
	defer lock.Close() //nolint:errcheck // the file is empty
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	entries, err := fs.ReadDir(root.FS(), ".")
	for _, names := range [][]string{ownNames, {identityName}, {"LOCK"}} {
		for _, e := range entries {
			if err == nil && slices.Contains(names, strings.TrimSuffix(e.Name(), ".tmp")) {
				err = root.RemoveAll(e.Name())
			}
		}
		err = errors.Join(err, vfs.SyncDir(vfs.OS(), dir))
	}
	return err
}
