package format

import (
	"fmt"
	"io"
	"os"
)

// SmallFileMax is the limit for a file with settings, hosts, credentials, a token, keys or certificates, in bytes.
const SmallFileMax = 1 << 20

// ReadFile reads a file that a user has named, and refuses one of more than limit bytes. By mistake, the name may be that
// of a disk image or an endless device.
func ReadFile(name string, limit uint64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	return ReadAll(name, f, limit)
}

// ReadAll is ReadFile for a stream. name is used in the error.
func ReadAll(name string, r io.Reader, limit uint64) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if uint64(len(content)) > limit {
		return nil, fmt.Errorf("%s is larger than %s: check that it is the right file", name, Size(limit))
	}
	return content, err
}
