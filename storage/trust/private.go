package trust

import (
	"net"
	"os"
	"path/filepath"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// privateFile marks the directory of a cluster that belongs to one user of one machine.
const privateFile = "private"

// MakePrivate makes each Identity that is opened in dir from now on treat other users and machines as a closed cluster
// does, whatever the access mode.
func MakePrivate(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, privateFile), nil, 0o600)
}

// isPrivate reports whether MakePrivate was called for a directory.
func isPrivate(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, privateFile))
	return err == nil
}

// isStranger reports whether a caller without a certificate has none of the rights that an open or mixed cluster gives it.
func (i *Identity) isStranger(nc net.Conn) bool {
	return i != nil && i.private && !network.FromOwnUser(nc)
}
