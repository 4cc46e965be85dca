package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// envPrefix is the prefix of environment variables: key "raft.tick" is ASHLAR_RAFT_TICK.
const envPrefix = "ASHLAR"

// keyTag is the struct tag that names a field's key.
const keyTag = "yaml"

var envNames = strings.NewReplacer(".", "_", "-", "_")

// valueOrigins maps each key to the origin of its value: "FILE:LINE", an environment variable or a flag.
type valueOrigins map[string]string

// Explain adds the value's origin to a configuration error.
func (p valueOrigins) Explain(err error) error { return p.explainIn("configuration", err) }

// explainIn is like Explain, and names source for a key that is not set.
func (p valueOrigins) explainIn(source string, err error) error {
	var e *configs.Error
	if !errors.As(err, &e) {
		return err
	}
	if at, ok := p[e.Key]; ok {
		return fmt.Errorf("%s: key %q: %s", at, e.Key, e.Why)
	}
	return fmt.Errorf("%s: key %q, which is not set: %s", source, e.Key, e.Why)
}

// loadConfig fills cfg, a pointer to a daemon's configuration with its defaults. Values come from the file (if path is
// not empty), then the environment, then the flags; later sources win. An unknown key or an invalid value is an error
// that names its origin.
func loadConfig(cfg any, path string, flags *pflag.FlagSet) (valueOrigins, error) {
	places, _, err := checkConfig(cfg, path, flags)
	return places, err
}

// checkConfig is like loadConfig, but also returns warnings about likely mistakes that do not prevent the daemon from
// running.
func checkConfig(cfg any, path string, flags *pflag.FlagSet) (places valueOrigins, warnings []error, err error) {
	f := &configFile{path: path, origins: valueOrigins{}, values: map[string]any{}}
	if err := f.load(cfg, os.LookupEnv, flags); err != nil {
		return nil, nil, err
	}
	return f.origins, f.warnings, nil
}

func (f *configFile) load(cfg any, env func(string) (string, bool), flags *pflag.FlagSet) error {
	known, err := toMap(cfg)
	if err != nil {
		return err
	}
	leaves := flatten("", known)
	places := f.origins
	v := viper.New()
	for key, value := range leaves {
		v.SetDefault(key, value)
	}
	if f.path != "" {
		if err := f.read(known); err != nil {
			return err
		}
		if err := v.MergeConfigMap(f.values); err != nil {
			return fmt.Errorf("%s: %w", f.path, err)
		}
	}
	var errs []error
	for key, want := range leaves {
		name := envPrefix + "_" + strings.ToUpper(envNames.Replace(key))
		if text, ok := env(name); ok {
			places[key] = "environment variable " + name
			v.Set(key, text)
		}
		if flags != nil && flags.Changed(key) {
			places[key] = "--" + key
			v.Set(key, flags.Lookup(key).Value.String())
		}
		text, ok := v.Get(key).(string)
		if !ok {
			continue // a default, or from the file
		}
		value, err := parseValue(key, text, want)
		if err != nil {
			errs = append(errs, places.Explain(configs.Errorf(key, "%v", err)))
			continue
		}
		v.Set(key, value)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	err = v.UnmarshalExact(cfg, func(c *mapstructure.DecoderConfig) {
		c.TagName = keyTag
		c.ZeroFields = true
		c.WeaklyTypedInput = false
		c.DecodeHook = nil
	})
	if err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	return nil
}

// configFile holds the state of parsing a configuration file.
type configFile struct {
	path     string
	origins  valueOrigins
	values   map[string]any // nested by key, as viper expects
	warnings []error
}

func (f *configFile) read(known map[string]any) error {
	text, err := format.ReadFile(f.path, format.SmallFileMax)
	switch {
	case err != nil:
		return fmt.Errorf("configuration: %w", err)
	case len(bytes.Trim(text, "\ufeff \t\r\n")) == 0 && f.path != os.DevNull:
		f.warnings = append(f.warnings, fmt.Errorf("%s is empty: add settings to it, or omit --config to use the defaults", f.path))
	}
	root, err := format.ParseYAML(f.path, text)
	if err != nil || root == nil {
		return err
	}
	if err := f.mapping("", root, known, f.values); err != nil {
		return errors.Join(format.CheckInvisible(f.path, root), err)
	}
	if err := format.CheckInvisible(f.path, root); err != nil { // the character is part of a value
		f.warnings = append(f.warnings, err)
	}
	return nil
}

// mapping reads the values of node, which is below the key prefix.
func (f *configFile) mapping(prefix string, node *yaml.Node, known, into map[string]any) error {
	if node.Kind != yaml.MappingNode {
		return fmt.Errorf("%s:%d: %s must be a mapping of keys to values, each as KEY: VALUE with a space after the colon", f.path, node.Line, orTop(prefix))
	}
	var errs []error
	lines := map[string]int{}
	for i := 0; i+1 < len(node.Content); i += 2 {
		key, value := node.Content[i], node.Content[i+1]
		name := strings.TrimPrefix(prefix+"."+key.Value, ".")
		want, ok := known[key.Value]
		if !ok {
			errs = append(errs, fmt.Errorf("%s:%d: unknown key %q%s (known here: %s)", f.path, key.Line, name, suggestKey(key.Value, known), keyList(known)))
			continue
		}
		if at := lines[key.Value]; at != 0 {
			errs = append(errs, fmt.Errorf("%s:%d: key %q is already set on line %d", f.path, key.Line, name, at))
			continue
		}
		lines[key.Value] = key.Line
		if value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		if sub, ok := want.(map[string]any); ok && value.Tag != "!!null" {
			below := map[string]any{}
			into[key.Value] = below
			errs = append(errs, f.mapping(name, value, sub, below))
			continue
		}
		if value.Kind == yaml.ScalarNode && value.Tag == "!!null" {
			if name == dirKey && value.Value == "~" {
				f.warnings = append(f.warnings, fmt.Errorf("%s:%d: key %q: ~ is not a home directory in YAML, but selects the default, %v: write the full path",
					f.path, value.Line, name, want))
			}
			continue // a key without a value keeps its default
		}
		f.origins[name] = fmt.Sprintf("%s:%d", f.path, value.Line)
		if want == nil { // the caller reads it
			into[key.Value] = value
			continue
		}
		got, err := scalar(name, value, want)
		if err != nil {
			errs = append(errs, f.origins.Explain(configs.Errorf(name, "%v", err)))
			continue
		}
		into[key.Value] = got
	}
	return errors.Join(errs...)
}

// scalar returns the value of a node with the type of want.
func scalar(key string, node *yaml.Node, want any) (any, error) {
	if _, ok := want.([]string); ok && node.Kind == yaml.SequenceNode {
		list := []string{}
		for _, n := range node.Content {
			if n.Kind != yaml.ScalarNode {
				return nil, errors.New("must be a list of strings")
			}
			list = append(list, strings.TrimSpace(n.Value))
		}
		return list, nil
	}
	if node.Kind != yaml.ScalarNode {
		if _, ok := want.([]string); ok {
			return nil, errors.New("must be a list of strings")
		}
		return nil, errors.New("must be a single value")
	}
	return parseValue(key, node.Value, want)
}

func orTop(prefix string) string {
	if prefix == "" {
		return "the file"
	}
	return fmt.Sprintf("key %q", prefix)
}

// MarshalConfig encodes a configuration as YAML, with durations as strings.
func MarshalConfig(cfg any) ([]byte, error) {
	m, err := toMap(cfg)
	if err != nil {
		return nil, err
	}
	return yaml.Marshal(readable(m))
}

func readable(m map[string]any) map[string]any {
	out := map[string]any{}
	for k, v := range m {
		switch v := v.(type) {
		case map[string]any:
			out[k] = readable(v)
		case time.Duration:
			out[k] = v.String()
		default:
			out[k] = v
		}
	}
	return out
}
