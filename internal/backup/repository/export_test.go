package repository

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// ReadKeyFile reads a key file.
func ReadKeyFile(path string) (Key, error) {
	text, err := format.ReadFile(path, format.SmallFileMax)
	if err != nil {
		return Key{}, fmt.Errorf("read the key file: %w", err)
	}
	key, err := ParseKey(text)
	if err != nil {
		return Key{}, fmt.Errorf("key file %s: %w", path, err)
	}
	return key, nil
}
