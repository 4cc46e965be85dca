// Package contexts reads and writes ~/.config/ashlar/contexts.yaml. A context holds what a user needs to reach one
// cluster: the addresses of its metaservers, its certificate authority and the user's token.
package contexts

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Env names the environment variable that chooses a context.
const Env = "ASHLAR_CONTEXT"

// Context holds the addresses and credentials for one cluster.
type Context struct {
	Metaservers []string `yaml:"metaservers"`
	// Listed is the last list of metaservers that came from the cluster. The other addresses in Metaservers were entered
	// by the user, perhaps for a tunnel.
	Listed []string `yaml:"listed,omitempty"`
	// Authority is the hex-encoded SHA-256 of the cluster's certificate authority.
	Authority string `yaml:"authority"`
	Token     string `yaml:"token"`
	// Unknown preserves other keys when the file is rewritten. One of them may be a mistyped "token".
	Unknown map[string]any `yaml:",inline"`
}

// File is the content of the contexts file.
type File struct {
	// Current is the context used by commands that specify neither a context nor metaservers.
	Current  string             `yaml:"current"`
	Contexts map[string]Context `yaml:"contexts"`
	// Unknown preserves other keys when the file is rewritten.
	Unknown map[string]any `yaml:",inline"`
}

// Path returns the path of the contexts file, or "" if the user has no home directory.
func Path() string {
	dir, err := os.UserConfigDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ashlar", "contexts.yaml")
}

// Load reads the contexts file. A missing or unreachable file means no contexts, for example for a service
// whose HOME belongs to another user.
func Load() (*File, error) {
	f := &File{}
	if _, err := os.Stat(Path()); err == nil {
		text, err := format.ReadFile(Path(), format.SmallFileMax)
		if err != nil {
			return nil, err
		}
		if err := f.parse(text); err != nil {
			return nil, fmt.Errorf("%w. Correct the file and do not delete it: it may have the only copy of a token", err)
		}
	}
	if f.Contexts == nil {
		f.Contexts = map[string]Context{}
	}
	return f, nil
}

// yamlTypeError matches an error of the YAML decoder, whose text may quote a token.
var yamlTypeError = regexp.MustCompile(`line (\d+): (?:.* (already) defined|.* into (\[\]string|string)$)?`)

// parse fills f. Its errors never quote the file.
func (f *File) parse(text []byte) error {
	root, err := format.ParseYAML(Path(), text)
	if err != nil || root == nil {
		return err
	}
	if err := format.CheckInvisible(Path(), root); err != nil {
		return err
	}
	if err = root.Decode(f); err == nil {
		return nil
	}
	message := err.Error()
	if all := new(yaml.TypeError); errors.As(err, &all) {
		message = all.Errors[0]
	}
	switch m := yamlTypeError.FindStringSubmatch(message); {
	case m == nil:
		return fmt.Errorf("%s is not a list of contexts", Path())
	case m[2] != "":
		return fmt.Errorf("%s:%s: the key appears twice", Path(), m[1])
	case m[3] == "string":
		return fmt.Errorf("%s:%s: expected a single value", Path(), m[1])
	case m[3] != "":
		return fmt.Errorf("%s:%s: metaservers is a list: write [HOST:PORT, HOST:PORT]", Path(), m[1])
	default:
		return fmt.Errorf("%s:%s: expected KEY: VALUE, indented more than the key that it belongs to", Path(), m[1])
	}
}

// Update modifies the contexts file under a lock. The file is readable only by its owner.
func Update(change func(*File) error) error {
	if Path() == "" {
		return errors.New("cannot locate the contexts file: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(filepath.Dir(Path()), 0o700); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(Path()))
	if err != nil {
		return err
	}
	defer dir.Close()                           //nolint:errcheck // releases the lock
	_ = unix.Flock(int(dir.Fd()), unix.LOCK_EX) // a home directory on NFS may not support the lock
	f, err := Load()
	if err != nil {
		return err
	}
	if err := change(f); err != nil {
		return err
	}
	return atomicfile.WriteFrom(Path(), 0o600, func(w io.Writer) error { return yaml.NewEncoder(w).Encode(f) })
}

// Names returns the sorted names of all contexts.
func (f *File) Names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

// ByAddress returns the name of a context that has one of the addresses, or "". It prefers the current context.
func (f *File) ByAddress(addresses []string) string {
	for _, name := range append([]string{f.Current}, f.Names()...) {
		if slices.ContainsFunc(f.Contexts[name].Metaservers, func(a string) bool { return slices.Contains(addresses, a) }) {
			return name
		}
	}
	return ""
}

// CheckExists returns an error if there is no context with the given name.
func (f *File) CheckExists(name string) error {
	if _, ok := f.Contexts[name]; !ok {
		return fmt.Errorf("context %q not found: see ashlar context list", name)
	}
	return nil
}

// Get returns a context as the token that it was created from.
func (f *File) Get(name string) (*trust.Invitation, error) {
	if err := f.CheckExists(name); err != nil {
		return nil, err
	}
	c := f.Contexts[name]
	sum, err := hex.DecodeString(c.Authority)
	missing := ""
	switch {
	case len(c.Metaservers) == 0:
		missing = "metaservers"
	case err != nil || len(sum) != sha256.Size:
		missing = "authority of 64 hexadecimal digits"
	case c.Token == "":
		missing = "token"
	}
	if missing != "" {
		return nil, fmt.Errorf("the context %q in %s has no %s: correct the file, or recreate the context with ashlar context add", name, Path(), missing)
	}
	return &trust.Invitation{Metaservers: c.Metaservers, Authority: [sha256.Size]byte(sum), Secret: c.Token}, nil
}

// Set creates or replaces a context from a token.
func (f *File) Set(name string, v *trust.Invitation) {
	f.Contexts[name] = Context{Metaservers: v.Metaservers, Authority: hex.EncodeToString(v.Authority[:]), Token: v.Secret}
}

// SetListed records which addresses of a context came from the cluster.
func (f *File) SetListed(name string, listed []string) {
	c := f.Contexts[name]
	c.Listed = listed
	f.Contexts[name] = c
}

// metaserversMax is the number of addresses that a client accepts.
const metaserversMax = 16

// Learn stores the cluster's list of metaservers and its certificate authority in a context. Either may be nil.
func (f *File) Learn(name string, listed []string, authority *[sha256.Size]byte) {
	c := f.Contexts[name]
	if authority != nil {
		c.Authority = hex.EncodeToString(authority[:])
	}
	if len(listed) > 0 {
		own := slices.DeleteFunc(slices.Clone(c.Metaservers), func(a string) bool { return slices.Contains(c.Listed, a) || slices.Contains(listed, a) })
		all := slices.Concat(own, listed)
		c.Metaservers = all[:min(len(all), metaserversMax)]
		c.Listed = listed
	}
	f.Contexts[name] = c
}

// SameCluster reports whether a token has the certificate authority of the context, or one of its addresses.
func (c *Context) SameCluster(v *trust.Invitation) bool {
	return c.Authority == hex.EncodeToString(v.Authority[:]) || slices.ContainsFunc(c.Metaservers, func(a string) bool { return slices.Contains(v.Metaservers, a) })
}
