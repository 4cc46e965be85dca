package daemon

import (
	"fmt"

	"go.yaml.in/yaml/v3"
)

// Decoder reads parts of a YAML file by the rules of a daemon's configuration file. It ignores the environment.
type Decoder struct{ file configFile }

// NewDecoder returns a Decoder whose errors name the given file.
func NewDecoder(path string) *Decoder {
	return &Decoder{configFile{path: path, origins: valueOrigins{}}}
}

// Values returns the values of the mapping at the key prefix. known has a value of the right type for each allowed key.
// If that value is nil, the key's *yaml.Node is returned.
func (d *Decoder) Values(prefix string, node *yaml.Node, known map[string]any) (map[string]any, error) {
	values := map[string]any{}
	return values, d.file.mapping(prefix, node, known, values)
}

// Into sets the keys of the mapping at the key prefix in cfg, a pointer to a configuration. Other keys keep their values.
func (d *Decoder) Into(prefix string, node *yaml.Node, cfg any) error {
	known, err := toMap(cfg)
	if err != nil {
		return err
	}
	values, err := d.Values(prefix, node, known)
	if err != nil {
		return err
	}
	return setValues(cfg, values)
}

// Note records the line of a key that has no single value, for Explain.
func (d *Decoder) Note(key string, node *yaml.Node) {
	d.file.origins[key] = fmt.Sprintf("%s:%d", d.file.path, node.Line)
}

// Explain adds the file and the line to a *configs.Error for a key that was read.
func (d *Decoder) Explain(err error) error { return d.file.origins.explainIn(d.file.path, err) }

// Check returns an error for the first invalid value of a configuration.
func Check(cfg Config) error {
	if err := cfg.Base().validate(); err != nil {
		return err
	}
	return cfg.Validate()
}

// IsPathKey reports whether the value of a key is the path of a file or directory.
func IsPathKey(key string) bool { return pathKey.MatchString(key) }
