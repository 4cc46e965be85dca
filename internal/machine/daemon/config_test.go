package daemon

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"go.yaml.in/yaml/v3"
)

// TestCommittedFilesAreTheDefaults: each file of configs/ names every key and sets it to its default.
func TestCommittedFilesAreTheDefaults(t *testing.T) {
	for _, r := range Roles {
		path := filepath.Join("..", "..", "..", "configs", r.Name+".yaml")
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var file map[string]any
		if err := yaml.Unmarshal(text, &file); err != nil {
			t.Fatal(err)
		}
		all, err := MarshalConfig(r.Config())
		if err != nil {
			t.Fatal(err)
		}
		var want map[string]any
		if err := yaml.Unmarshal(all, &want); err != nil {
			t.Fatal(err)
		}
		for key := range want {
			if _, ok := file[key]; !ok {
				t.Errorf("%s: key %s is missing", path, key)
			}
		}
		cfg := r.Config()
		if _, err := loadConfig(cfg, path, nil); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(cfg, r.Config()) {
			t.Errorf("%s differs from the defaults: %+v", path, cfg)
		}
		if err := cfg.Validate(); err != nil {
			t.Errorf("%s: the defaults are refused: %v", path, err)
		}
	}
}

// TestEffectiveConfigurationCanBeLoaded: what --check-config prints is a configuration file.
func TestEffectiveConfigurationCanBeLoaded(t *testing.T) {
	for _, r := range Roles {
		text, err := MarshalConfig(r.Config())
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "c.yaml")
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		cfg := r.Config()
		if _, err := loadConfig(cfg, path, nil); err != nil || !reflect.DeepEqual(cfg, r.Config()) {
			t.Errorf("%s: %v, %+v", r.Name, err, cfg)
		}
	}
}
