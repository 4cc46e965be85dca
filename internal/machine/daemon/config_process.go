package daemon

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-viper/mapstructure/v2"
)

// ConfigOf returns the configuration of a daemon that was started with the given arguments (after the role), environment and
// working directory. All its paths are absolute. It is not validated.
func (r Role) ConfigOf(args, environ []string, cwd string) (Config, error) {
	flags := Command(r).Flags()
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 || flags.Changed("check-config") || flags.Changed(checkHandoverFlag) {
		return nil, fmt.Errorf("%q does not run a daemon", strings.Join(args, " "))
	}
	absolute := func(path string) string {
		if path == "" || filepath.IsAbs(path) {
			return path
		}
		return filepath.Join(cwd, path)
	}
	env := func(name string) (string, bool) {
		if i := slices.IndexFunc(environ, func(v string) bool { return strings.HasPrefix(v, name+"=") }); i >= 0 {
			return environ[i][len(name)+1:], true
		}
		return "", false
	}
	cfg := r.Config()
	if err := NewDecoder(absolute(flags.Lookup("config").Value.String())).load(cfg, env, flags); err != nil {
		return nil, err
	}
	values, err := toMap(cfg)
	if err != nil {
		return nil, err
	}
	for key, v := range values {
		if path, ok := v.(string); ok && IsPathKey(key) {
			values[key] = absolute(path)
		}
	}
	return cfg, setValues(cfg, values)
}

// setValues sets the given keys of cfg, a pointer to a configuration.
func setValues(cfg any, values map[string]any) error {
	dec, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{TagName: keyTag, ZeroFields: true, Result: cfg})
	if err != nil {
		return err
	}
	return dec.Decode(values)
}
