package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-viper/mapstructure/v2"
	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// parseNode converts the value of a key to the type of want.
func parseNode(key string, node *yaml.Node, want any) (any, error) {
	if node.Kind == yaml.ScalarNode {
		return parseValue(key, node.Value, want)
	}
	if _, isList := want.([]string); !isList {
		return nil, errors.New("must be a single value")
	}
	if node.Kind != yaml.SequenceNode || slices.ContainsFunc(node.Content, func(n *yaml.Node) bool { return n.Kind != yaml.ScalarNode }) {
		return nil, errors.New("must be a list of strings")
	}
	list := []string{}
	for _, item := range node.Content {
		list = append(list, strings.TrimSpace(item.Value))
	}
	return list, nil
}

// parseValue converts the text of a key to the type of want. Durations and sizes have the units of the command line.
func parseValue(key, text string, want any) (any, error) {
	switch want.(type) {
	case string:
		return text, checkPath(key, text)
	case time.Duration:
		d, err := format.ParseDuration(strings.TrimSpace(text))
		if err != nil {
			return nil, fmt.Errorf("%q is not a duration such as 500ms, 5s, 12h or 7d", text)
		}
		return d, nil
	case []string:
		list := []string{}
		for s := range strings.SplitSeq(text, ",") {
			s = strings.TrimSpace(s)
			if s != "" {
				list = append(list, s)
			}
		}
		return list, nil
	case bool:
		switch strings.ToLower(strings.TrimSpace(text)) {
		case "true", "yes", "on", "y", "t", "1":
			return true, nil
		case "false", "no", "off", "n", "f", "0":
			return false, nil
		}
		return nil, fmt.Errorf("%q is neither true nor false", text)
	case float64:
		f, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
		if err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
			return nil, fmt.Errorf("%q is not a number", text)
		}
		return f, nil
	}
	n, err := whole(strings.TrimSpace(text))
	if err != nil && strings.HasSuffix(key, "-bytes") && !zeroPadded.MatchString(strings.TrimSpace(text)) {
		n, err = format.ParseSize(text)
	}
	if err != nil {
		return nil, err
	}
	to := reflect.New(reflect.TypeOf(want)).Elem()
	switch {
	case to.CanInt() && !to.OverflowInt(n):
		to.SetInt(n)
	case to.CanUint() && n >= 0 && !to.OverflowUint(uint64(n)):
		to.SetUint(uint64(n))
	default:
		return nil, fmt.Errorf("%s is out of range", text)
	}
	return to.Interface(), nil
}

// zeroPadded matches a number with leading zeros, which some programs read as octal.
var zeroPadded = regexp.MustCompile(`^[+-]?0[0-9_]+$`)

func whole(text string) (int64, error) {
	if zeroPadded.MatchString(text) {
		return 0, fmt.Errorf("%q has a leading zero, which could mean octal: remove it", text)
	}
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		return n, nil
	}
	if f, err := strconv.ParseFloat(text, 64); err == nil && f == math.Trunc(f) && math.Abs(f) < 1<<53 {
		return int64(f), nil
	}
	return 0, fmt.Errorf("%q is not a whole number", text)
}

// toMap returns the keys and values of a configuration, nested as in its file.
func toMap(cfg any) (map[string]any, error) {
	out := map[string]any{}
	dec, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{TagName: keyTag, Result: &out})
	if err != nil {
		return nil, err
	}
	err = dec.Decode(cfg)
	for key, v := range out {
		if p, ok := v.(*bool); ok { // a key that is true by default, also in the zero value of its configuration
			out[key] = p == nil || *p
		}
	}
	return out, err
}

// dirKey is the key of a daemon's data directory.
const dirKey = "dir"

// pathKey matches the keys whose value is a path.
var pathKey = regexp.MustCompile(`(^|[-.])(dir|file|ca|cert|key)$`)

// IsPathKey reports whether the value of a key is the path of a file or directory.
func IsPathKey(key string) bool { return pathKey.MatchString(key) }

// checkPath rejects a path that needs shell expansion, and a data directory that cannot be a directory.
func checkPath(key, path string) error {
	if !pathKey.MatchString(key) || path == "" || key != dirKey && filepath.IsAbs(path) { // without touching a disk that may hang
		return nil
	}
	const mount = "use a directory on a mounted disk, such as /srv/disk-1/ashlar"
	info, err := os.Stat(path)
	switch {
	case err != nil && strings.ContainsAny(path[:1], "~$"): // an existing path with such a name may hold data
		return fmt.Errorf("%q begins with %s, which only a shell expands: write the full path", path, path[:1])
	case key != dirKey:
		return nil
	case err == nil && info.Mode()&fs.ModeDevice != 0, err != nil && inDev(path):
		return fmt.Errorf("%q names a device, not a directory: %s", path, mount)
	case err == nil && !info.IsDir():
		return fmt.Errorf("%q is a file, not a directory: %s", path, mount)
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("%q is below a file: %s", path, mount)
	}
	return nil
}

// inDev reports whether a path that does not exist would be created in the file system of /dev, which is in memory.
func inDev(path string) bool {
	var dev, parent syscall.Stat_t
	path = filepath.Clean(path)
	if !strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/") || syscall.Stat("/dev", &dev) != nil {
		return false
	}
	for syscall.Stat(path, &parent) != nil && path != "/" {
		path = filepath.Dir(path)
	}
	return parent.Dev == dev.Dev
}
