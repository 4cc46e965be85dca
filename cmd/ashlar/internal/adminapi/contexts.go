package adminapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ContextEnv names the environment variable that chooses a context.
const ContextEnv = "ASHLAR_CONTEXT"

// Context is the way into one cluster.
type Context struct {
	Metaservers []string `yaml:"metaservers"`
	// Authority is the SHA-256 of the cluster's certificate authority, in hexadecimal digits.
	Authority string `yaml:"authority"`
	Token     string `yaml:"token"`
	// Unknown keeps other keys when the file is written again. One of them may be a mistyped "token".
	Unknown map[string]any `yaml:",inline"`
}

// ContextFile is the content of the file.
type ContextFile struct {
	// Current is the context of a command that names neither a context nor metaservers.
	Current  string             `yaml:"current"`
	Contexts map[string]Context `yaml:"contexts"`
	// Unknown keeps other keys when the file is written again.
	Unknown map[string]any `yaml:",inline"`
}

// ContextsPath returns the path of the file, empty for a user without a home.
func ContextsPath() string {
	dir, err := os.UserConfigDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ashlar", "contexts.yaml")
}

// LoadContexts reads the file. A user without one has no contexts. That includes a service whose HOME is another user's.
func LoadContexts() (*ContextFile, error) {
	f := &ContextFile{}
	if _, err := os.Stat(ContextsPath()); err == nil {
		text, err := os.ReadFile(ContextsPath())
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

// parse fills f. Its errors name the line, and never quote the file.
func (f *ContextFile) parse(text []byte) error {
	doc, err := format.ParseYAML(ContextsPath(), text)
	if err != nil || doc.Root == nil {
		return err
	}
	if err := doc.CheckInvisible(); err != nil {
		return err
	}
	if err = doc.Root.Decode(f); err == nil {
		return nil
	}
	message := err.Error()
	if all := new(yaml.TypeError); errors.As(err, &all) {
		message = all.Errors[0]
	}
	switch m := yamlTypeError.FindStringSubmatch(message); {
	case m == nil:
		return fmt.Errorf("%s is not a list of contexts", ContextsPath())
	case m[2] != "":
		return fmt.Errorf("%s:%s: the key appears twice", ContextsPath(), m[1])
	case m[3] == "string":
		return fmt.Errorf("%s:%s: expected a single value", ContextsPath(), m[1])
	case m[3] != "":
		return fmt.Errorf("%s:%s: metaservers is a list: write [HOST:PORT, HOST:PORT]", ContextsPath(), m[1])
	default:
		return fmt.Errorf("%s:%s: expected KEY: VALUE, indented more than the key that it belongs to", ContextsPath(), m[1])
	}
}

// UpdateContexts changes the file under a lock. Only its owner can read it.
func UpdateContexts(change func(*ContextFile) error) error {
	if ContextsPath() == "" {
		return errors.New("cannot locate the contexts file: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(filepath.Dir(ContextsPath()), 0o700); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(ContextsPath()))
	if err != nil {
		return err
	}
	defer dir.Close()                           //nolint:errcheck // it gives the lock back
	_ = unix.Flock(int(dir.Fd()), unix.LOCK_EX) // a home on NFS has no such lock
	f, err := LoadContexts()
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
	return cmp.Or(os.Rename(next.Name(), ContextsPath()), dir.Sync())
}

// Names returns the names of all contexts in order.
func (f *ContextFile) Names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

// ByAddress returns the name of a context with one of the addresses, empty without one. The current context comes first.
func (f *ContextFile) ByAddress(addresses []string) string {
	for _, name := range append([]string{f.Current}, f.Names()...) {
		if slices.ContainsFunc(f.Contexts[name].Metaservers, func(a string) bool { return slices.Contains(addresses, a) }) {
			return name
		}
	}
	return ""
}

// CheckExists refuses an unknown name.
func (f *ContextFile) CheckExists(name string) error {
	if _, ok := f.Contexts[name]; !ok {
		return fmt.Errorf("context %q not found: see ashlar context list", name)
	}
	return nil
}

// Get returns a context in the form of the token that it was made from.
func (f *ContextFile) Get(name string) (*trust.Invitation, error) {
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
		return nil, fmt.Errorf("the context %q in %s has no %s: correct the file, or recreate the context with ashlar context add", name, ContextsPath(), missing)
	}
	return &trust.Invitation{Metaservers: c.Metaservers, Authority: [sha256.Size]byte(sum), Secret: c.Token}, nil
}

// Set makes a context from a token.
func (f *ContextFile) Set(name string, v *trust.Invitation) {
	f.Contexts[name] = Context{Metaservers: v.Metaservers, Authority: hex.EncodeToString(v.Authority[:]), Token: v.Secret}
}
