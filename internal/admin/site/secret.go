package site

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// The value of a secret's key is its source: one of these, followed by a path or the name of a variable.
const fromFile, fromEnv = "file: ", "env: "

// secretSource parses {file: PATH} or {env: NAME}. Its error does not quote the value, which may be the secret.
func secretSource(n *yaml.Node) (string, error) {
	if n.Kind == yaml.MappingNode && len(n.Content) == 2 {
		from := n.Content[0].Value + ": "
		where, err := scalar(resolve(n.Content[1]), false)
		if err == nil && where != "" && (from == fromFile || from == fromEnv) {
			return from + where, nil
		}
	}
	return "", errors.New("expected {file: PATH} or {env: NAME}, because a site file must not contain secrets")
}

// secretPath returns the path that a printed file suggests for a secret of the cluster.
func secretPath(name, suffix string) string {
	return "secrets/" + strings.NewReplacer("/", "_", ":", "_", "*", "any").Replace(name) + "." + suffix
}

// path resolves a path in the file.
func (f *File) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(f.dir, name)
}

// readSecret returns the text at a source, without the final line end. Only with several, it may have more than one line.
func (f *File) readSecret(source string, several bool) (string, error) {
	name, isFile := strings.CutPrefix(source, fromFile)
	var content []byte
	var err error
	if isFile {
		name = f.path(name)
		if content, err = format.ReadFile(name, format.SmallFileMax); err != nil {
			return "", err
		}
	} else {
		name = strings.TrimPrefix(source, fromEnv)
		if content = []byte(os.Getenv(name)); len(content) == 0 {
			return "", fmt.Errorf("the environment variable %s is not set", name)
		}
	}
	decode := format.DecodeLine
	if several {
		decode = format.DecodeText
	}
	text, err := decode(content)
	if err == nil && text == "" {
		err = errors.New("is empty")
	}
	if err != nil {
		return "", fmt.Errorf("%s %w", name, err)
	}
	return text, nil
}
