// Package publish defines what the CSI controller and the CSI node pass to each other through Kubernetes: the node ID and
// the publish context.
//
// Both are readable in Kubernetes, and a node has no token for the cluster. So each node has an X25519 key, whose public half
// is part of its ID, and the controller seals the CHAP credentials for that key with HPKE (RFC 9180).
//
//	node ID          NAME@KEY, where KEY is the public key in unpadded base64url
//	publish context  volume, binding, target, initiator, portals: readable
//	                 sealed: the credentials; they open only with the same volume ID and readable fields
package publish

import (
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

const (
	// nodeIDMax is the limit of the CSI specification, in bytes.
	nodeIDMax = 256
	// nameMax is what remains for the name beside "@" and the 43 characters of the key.
	nameMax = nodeIDMax - 1 - 43
)

var encoding = base64.RawURLEncoding.Strict()

// Key is the private key of a node.
type Key struct{ private hpke.PrivateKey }

func kem() hpke.KEM { return hpke.DHKEM(ecdh.X25519()) }

// LoadKey reads the key in a file. If there is no such file, it generates a key and stores it there, readable only by the
// owner. Concurrent callers get the same key.
func LoadKey(path string) (*Key, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err := createKey(path); err != nil {
			return nil, fmt.Errorf("create the node key: %w", err)
		}
		text, err = os.ReadFile(path)
	}
	if err != nil {
		return nil, fmt.Errorf("read the node key: %w", err)
	}
	if raw, err := encoding.DecodeString(strings.TrimSpace(string(text))); err == nil {
		if private, err := kem().NewPrivateKey(raw); err == nil {
			return &Key{private}, nil
		}
	}
	return nil, fmt.Errorf("the node key %s is damaged: restore the file, or remove it to generate a new key", path)
}

// createKey stores a new key so that the file is complete or absent after a crash, and never replaces an existing one.
func createKey(path string) error {
	private, err := kem().GenerateKey()
	if err != nil {
		return err
	}
	raw, err := private.Bytes()
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".key-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	_, err = f.WriteString(encoding.EncodeToString(raw) + "\n")
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// Node is a parsed node ID.
type Node struct {
	// Name is the host of the node's bindings. It stays the same when the node gets a new key.
	Name string
	key  hpke.PublicKey
}

// NodeID returns the ID of a node, which has at most 256 bytes. The end of a name of more than 212 bytes is replaced by a
// hash of the whole name.
func NodeID(name string, key *Key) (string, error) {
	if !validName(name) {
		return "", fmt.Errorf("node name %q is not valid: use printable ASCII characters without spaces", name)
	}
	if len(name) > nameMax {
		sum := sha256.Sum256([]byte(name))
		suffix := fmt.Sprintf("~%x", sum[:12])
		name = name[:nameMax-len(suffix)] + suffix
	}
	return name + "@" + encoding.EncodeToString(key.private.PublicKey().Bytes()), nil
}

// ParseNodeID parses a result of NodeID.
func ParseNodeID(id string) (Node, error) {
	if at := strings.LastIndexByte(id, '@'); at >= 0 && len(id) <= nodeIDMax && validName(id[:at]) {
		if raw, err := encoding.DecodeString(id[at+1:]); err == nil {
			if key, err := kem().NewPublicKey(raw); err == nil {
				return Node{Name: id[:at], key: key}, nil
			}
		}
	}
	return Node{}, fmt.Errorf("%q is not a node ID of this driver, which has the form NAME@KEY", id)
}

func validName(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' })
}
