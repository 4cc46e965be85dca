// Package contexts keeps the clusters that a user administers, in ~/.config/ashlar/contexts.yaml. A context has the
// addresses of a cluster's metaservers, its certificate authority, and the user's token.
package contexts

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Env names the environment variable that chooses a context.
const Env = "ASHLAR_CONTEXT"

// Context is the way into one cluster.
type Context struct {
	Metaservers []string `yaml:"metaservers"`
	// Authority is the SHA-256 of the cluster's certificate authority, in hexadecimal digits.
	Authority string `yaml:"authority"`
	Token     string `yaml:"token"`
}

// File is the content of the file.
type File struct {
	// Current is the context of a command that names neither a context nor metaservers.
	Current  string             `yaml:"current"`
	Contexts map[string]Context `yaml:"contexts"`
}

// Path returns the path of the file, empty for a user without a home.
func Path() string {
	dir, err := os.UserConfigDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ashlar", "contexts.yaml")
}

// Load reads the file. A user without one has no contexts. That includes a service whose HOME is another user's.
func Load() (*File, error) {
	f := &File{}
	if _, err := os.Stat(Path()); err == nil {
		text, err := os.ReadFile(Path())
		if err != nil {
			return nil, err
		}
		if yaml.Unmarshal(text, f) != nil { // the error may quote a token
			return nil, fmt.Errorf("%s is no list of contexts: correct it, or remove it and use ashlar context add", Path())
		}
	}
	if f.Contexts == nil {
		f.Contexts = map[string]Context{}
	}
	return f, nil
}

// Update changes the file under a lock. Only its owner can read it.
func Update(change func(*File) error) error {
	if Path() == "" {
		return errors.New("there is no place for contexts: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(filepath.Dir(Path()), 0o700); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(Path()))
	if err != nil {
		return err
	}
	defer dir.Close()                           //nolint:errcheck // it gives the lock back
	_ = unix.Flock(int(dir.Fd()), unix.LOCK_EX) // a home on NFS has no such lock
	f, err := Load()
	if err != nil {
		return err
	}
	if err := change(f); err != nil {
		return err
	}
	next, err := os.CreateTemp(dir.Name(), "contexts.*")
	if err != nil {
		return err
	}
	if err := errors.Join(yaml.NewEncoder(next).Encode(f), next.Sync(), next.Close()); err != nil {
		return errors.Join(err, os.Remove(next.Name()))
	}
	return cmp.Or(os.Rename(next.Name(), Path()), dir.Sync())
}

// Names returns the names of all contexts in order.
func (f *File) Names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

// At returns the name of a context with one of the addresses, empty without one. The current context comes first.
func (f *File) At(addresses []string) string {
	for _, name := range append([]string{f.Current}, f.Names()...) {
		if slices.ContainsFunc(f.Contexts[name].Metaservers, func(a string) bool { return slices.Contains(addresses, a) }) {
			return name
		}
	}
	return ""
}

// Has refuses an unknown name.
func (f *File) Has(name string) error {
	if _, ok := f.Contexts[name]; !ok {
		return fmt.Errorf("there is no context %q: see ashlar context list", name)
	}
	return nil
}

// Get returns a context in the form of the token that it was made from.
func (f *File) Get(name string) (*trust.Invitation, error) {
	if err := f.Has(name); err != nil {
		return nil, err
	}
	c := f.Contexts[name]
	sum, err := hex.DecodeString(c.Authority)
	if err != nil || len(sum) != sha256.Size || c.Token == "" || len(c.Metaservers) == 0 {
		return nil, fmt.Errorf("the context %q in %s is not whole: make it again with ashlar context add", name, Path())
	}
	return &trust.Invitation{Metaservers: c.Metaservers, Authority: [sha256.Size]byte(sum), Secret: c.Token}, nil
}

// Set makes a context from a token.
func (f *File) Set(name string, v *trust.Invitation) {
	f.Contexts[name] = Context{Metaservers: v.Metaservers, Authority: hex.EncodeToString(v.Authority[:]), Token: v.Secret}
}
