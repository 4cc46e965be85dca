package machine

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

// fileComment heads a new file.
const fileComment = `The daemons of this machine. "ashlar machine run" applies a change within a second.
Check a change with: ashlar machine run --check-config`

// Save validates the configuration and replaces the file atomically and durably. Keys that remain keep their comments.
func (c *Config) Save(file string) error {
	var root yaml.Node
	if err := root.Encode(c); err != nil {
		return err
	}
	doc := yaml.Node{Kind: yaml.DocumentNode, HeadComment: fileComment, Content: []*yaml.Node{&root}}
	old := yaml.Node{}
	if text, err := readFile(file); err == nil && yaml.Unmarshal(text, &old) == nil && len(old.Content) == 1 {
		doc.HeadComment, doc.FootComment = old.HeadComment, old.FootComment
		copyComments(&root, old.Content[0])
	}
	text, err := encode(&doc)
	if err == nil {
		err = c.Validate()
	}
	if err != nil {
		return fmt.Errorf("%s was not written: %w", file, err)
	}
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	return replaceFile(file, text)
}

func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(v), enc.Close())
	return b.Bytes(), err
}

// Version identifies the values of a configuration. Comments and formatting do not change it.
func (c *Config) Version() string {
	// Reading the overrides back gives their values the types that they have after Load.
	v := *c
	v.Disks = slices.Clone(c.Disks)
	v.Overrides = map[string]map[string]any{}
	for i, d := range v.Disks {
		v.Disks[i].Overrides = plainMap(nodeOf(d.Overrides))
	}
	for role, keys := range c.Overrides {
		v.Overrides[role] = plainMap(nodeOf(keys))
	}
	text, _ := encode(&v) // plain values
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

// nodeOf encodes overrides.
func nodeOf(keys map[string]any) *yaml.Node {
	node := &yaml.Node{}
	_ = node.Encode(keys) // fails only for types that no configuration has; the empty node is then rejected
	return node
}

// copyComments copies the comments of from to the matching parts of to.
func copyComments(to, from *yaml.Node) {
	to.HeadComment, to.FootComment = from.HeadComment, from.FootComment
	if to.Kind != from.Kind {
		return
	}
	to.LineComment = from.LineComment
	if from.LineComment != "" {
		to.Style = cmp.Or(from.Style&yaml.FlowStyle, to.Style)
	}
	step := 1
	if to.Kind == yaml.MappingNode {
		step = 2
	}
	for t := range slices.Chunk(to.Content, step) {
		for f := range slices.Chunk(from.Content, step) {
			if label(t[0]) == label(f[0]) {
				for i := range t {
					copyComments(t[i], f[i])
				}
			}
		}
	}
}

// label identifies a key, an element of a list, or a disk.
func label(node *yaml.Node) string {
	if node.Kind == yaml.MappingNode {
		return fmt.Sprint(plainMap(node)["dir"])
	}
	return node.Value
}

// replaceFile writes a file that all users can read, and creates its directory if necessary.
func replaceFile(file string, content []byte) error {
	if err := makeDir(filepath.Dir(file)); err != nil {
		return err
	}
	return atomicfile.Write(file, content, 0o644)
}

// makeDir durably creates a directory and its parents, readable by all users whatever the umask.
func makeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Chmod(dir, 0o755), atomicfile.SyncDir(parent))
}
