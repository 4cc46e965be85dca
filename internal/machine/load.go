package machine

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// Load reads and validates a configuration file. An error names the file, the line and the key.
func Load(file string) (*Config, error) {
	text, err := readFile(file)
	if err != nil {
		return nil, err
	}
	return parse(file, text, false)
}

func readFile(file string) ([]byte, error) { return format.ReadFile(file, format.SmallFileMax) }

// parse decodes and validates the content of a file. With withFiles, it also checks the files that overrides name.
func parse(file string, text []byte, withFiles bool) (*Config, error) {
	root, err := format.ParseYAML(file, text)
	if err != nil {
		return nil, err
	}
	if root == nil {
		return nil, fmt.Errorf("%s is empty: restore it, or remove it and run ashlar setup", file)
	}
	dec := daemon.NewDecoder(file)
	c, err := decode(dec, root)
	if err = errors.Join(format.CheckInvisible(file, root), err); err != nil {
		return nil, err
	}
	if err := c.validate(withFiles); err != nil {
		return nil, dec.Explain(err)
	}
	return c, nil
}

// value returns the value of a key, or otherwise.
func value[T any](values map[string]any, key string, otherwise T) T {
	if v, ok := values[key].(T); ok {
		return v
	}
	return otherwise
}

func decode(dec *daemon.Decoder, root *yaml.Node) (*Config, error) {
	c := Default()
	err := dec.Into("", root, c)

	// Overrides are stored as they are written, and checked against the configuration of their role.
	overrides := func(key, role string) map[string]any {
		node := dec.Section(key)
		if node == nil || err != nil {
			return nil
		}
		if _, known := stopOrder[role]; !known {
			err = dec.Explain(keyError(key, "there is no such daemon"))
			return nil
		}
		err = dec.Into(key, node, defaults(role))
		return plainMap(node)
	}
	for i := range c.Disks {
		c.Disks[i].Overrides = overrides(diskKey(i)+".overrides", roleChunkserver)
	}
	for _, role := range slices.Sorted(maps.Keys(c.Overrides)) {
		if c.Overrides[role] = overrides("overrides."+role, role); c.Overrides[role] == nil {
			delete(c.Overrides, role)
		}
	}
	return c, err
}

// diskKey returns the key of the disk at an index of the list.
func diskKey(index int) string { return fmt.Sprintf("disks[%d]", index) }

// plainMap converts a mapping, and omits keys without a value.
func plainMap(node *yaml.Node) map[string]any {
	m, _ := plain(node, 0).(map[string]any)
	return m
}

// nestingMax bounds the depth of overrides, which an alias could make infinite.
const nestingMax = 4

// plain converts a node so that encoding it gives the same text: 1.10 stays a string.
func plain(node *yaml.Node, depth int) any {
	switch {
	case depth > nestingMax || node.Tag == "!!null":
		return nil
	case node.Kind == yaml.AliasNode:
		return plain(node.Alias, depth+1)
	case node.Kind == yaml.SequenceNode:
		list := []string{}
		for _, n := range node.Content {
			list = append(list, n.Value)
		}
		return list
	case node.Kind == yaml.MappingNode:
		m := map[string]any{}
		for pair := range slices.Chunk(node.Content, 2) {
			if v := plain(pair[1], depth+1); v != nil {
				m[pair[0].Value] = v
			}
		}
		return m
	case node.Value == "true" || node.Value == "false":
		return node.Value == "true"
	}
	if n, err := strconv.Atoi(node.Value); err == nil && strconv.Itoa(n) == node.Value {
		return n
	}
	return node.Value
}
