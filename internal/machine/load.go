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
	list := []string{}
	v, err := dec.Values("", root, map[string]any{
		"name": "", "zone": "", "address": "", "portals": list, "roles": list, "dir": "", "identity-dir": "", "etcd": list,
		"open": false, "standalone-etcd": false, "disks": nil, "overrides": nil,
	})
	c := Default()
	c.Name = value(v, "name", "")
	c.Zone = value(v, "zone", "")
	c.Address = value(v, "address", "")
	c.Portals = value(v, "portals", c.Portals)
	c.Roles = value(v, "roles", c.Roles)
	c.Etcd = value(v, "etcd", c.Etcd)
	c.Dir, c.IdentityDir = value(v, "dir", c.Dir), value(v, "identity-dir", c.IdentityDir)
	c.Open, c.StandaloneEtcd = value(v, "open", false), value(v, "standalone-etcd", false)
	if node, ok := v["disks"].(*yaml.Node); ok {
		err = errors.Join(err, c.decodeDisks(dec, node))
	}
	if node, ok := v["overrides"].(*yaml.Node); ok {
		err = errors.Join(err, c.decodeOverrides(dec, node))
	}
	return c, err
}

// diskKey returns the key of the disk at an index of the list.
func diskKey(index int) string { return fmt.Sprintf("disks[%d]", index) }

func (c *Config) decodeDisks(dec *daemon.Decoder, list *yaml.Node) (err error) {
	if list.Kind != yaml.SequenceNode {
		return dec.Explain(keyError("disks", "must be a list with one entry for each disk, such as: - {number: 1, dir: /srv/d1}"))
	}
	for i, node := range list.Content {
		key := diskKey(i)
		dec.Note(key+".number", node) // for a key that is missing
		dec.Note(key+".dir", node)
		v, bad := dec.Values(key, node, map[string]any{"number": 0, "dir": "", "pool": "", "overrides": nil})
		d := Disk{Number: value(v, "number", 0), Dir: value(v, "dir", ""), Pool: value(v, "pool", "")}
		if node, ok := v["overrides"].(*yaml.Node); ok {
			d.Overrides, bad = plainMap(node), errors.Join(bad, dec.Into(key+".overrides", node, defaults(roleChunkserver)))
		}
		c.Disks = append(c.Disks, d)
		err = errors.Join(err, bad)
	}
	return err
}

func (c *Config) decodeOverrides(dec *daemon.Decoder, node *yaml.Node) error {
	known := map[string]any{}
	for role := range stopOrder {
		known[role] = nil
	}
	v, err := dec.Values("overrides", node, known)
	c.Overrides = map[string]map[string]any{}
	for _, role := range slices.Sorted(maps.Keys(v)) {
		node := value[*yaml.Node](v, role, nil)
		c.Overrides[role], err = plainMap(node), errors.Join(err, dec.Into("overrides."+role, node, defaults(role)))
	}
	return err
}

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
