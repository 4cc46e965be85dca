package daemon

import (
	"bytes"
	"cmp"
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

// explainIn adds the value's origin to a *configs.Error. It names source for a key that is not set.
func (p valueOrigins) explainIn(source string, err error) error {
	e, ok := errors.AsType[*configs.Error](err)
	if !ok {
		return err
	}
	if at, ok := p[e.Key]; ok {
		return fmt.Errorf("%s: key %q: %s", at, e.Key, e.Why)
	}
	if dot := strings.LastIndex(e.Key, "."); dot > 0 {
		source = cmp.Or(p[e.Key[:dot]], source) // the section that lacks the key
	}
	return fmt.Errorf("%s: key %q, which is not set: %s", source, e.Key, e.Why)
}

// load fills cfg, a pointer to a daemon's configuration with its defaults. Values come from the file (if there is one),
// then the environment, then the flags; later sources win. An unknown key or an invalid value is an error that names its
// origin.
func (d *Decoder) load(cfg any, env func(string) (string, bool), flags *pflag.FlagSet) error {
	if d.path != "" {
		if err := d.readFile(cfg); err != nil {
			return err
		}
	}
	values, err := toMap(cfg)
	if err != nil {
		return err
	}
	v := viper.New()
	if err := v.MergeConfigMap(values); err != nil {
		return err
	}

	override := func(key, text, origin string) {
		v.Set(key, setting{key, &yaml.Node{Kind: yaml.ScalarNode, Value: text}})
		d.origins[key] = origin
	}
	for _, key := range v.AllKeys() {
		name := envPrefix + "_" + strings.ToUpper(envNames.Replace(key))
		if text, ok := env(name); ok {
			override(key, text, "environment variable "+name)
		}
		if flags != nil && flags.Changed(key) {
			override(key, flags.Lookup(key).Value.String(), "--"+key)
		}
	}

	err = v.UnmarshalExact(cfg, func(c *mapstructure.DecoderConfig) {
		c.TagName = keyTag
		c.ZeroFields = true
		c.WeaklyTypedInput = false
		c.DecodeHook = d.convert
	})
	return errors.Join(d.takeMistakes(), err)
}

// readFile sets the keys of the file in cfg.
func (d *Decoder) readFile(cfg any) error {
	text, err := format.ReadFile(d.path, format.SmallFileMax)
	if err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if len(bytes.TrimSpace(format.ToUTF8(text))) == 0 && d.path != os.DevNull {
		d.warnings = append(d.warnings, fmt.Errorf("%s is empty: add settings to it, or omit --config to use the defaults", d.path))
	}
	root, err := format.ParseYAML(d.path, text)
	if err != nil || root == nil {
		return err
	}

	invisible := format.CheckInvisible(d.path, root)
	if err := d.Into("", root, cfg); err != nil {
		return errors.Join(invisible, err)
	}
	if invisible != nil { // the character is part of a value
		d.warnings = append(d.warnings, invisible)
	}
	return nil
}

// Check returns an error for the first invalid value of a configuration.
func Check(cfg Config) error {
	if err := cfg.Base().validate(); err != nil {
		return err
	}
	return cfg.Validate()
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
