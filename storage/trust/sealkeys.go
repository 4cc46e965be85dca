package trust

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// sealKeysFile holds a metav1.SealKeys.
const sealKeysFile = "seal-keys.json"

// NewSealKey returns a random seal key.
func NewSealKey() []byte { return random(SealKeySize) }

// SealKeyID returns the public name of a seal key.
func SealKeyID(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:8])
}

// ReadSealKeys returns the seal keys of a cluster in the directory of an Identity, or nil if it has none.
func ReadSealKeys(dir string, cluster []byte) (*metav1.SealKeys, error) {
	if dir == "" {
		return nil, nil //nolint:nilnil // the directory is optional
	}
	path := filepath.Join(dir, sealKeysFile)
	text, err := ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // the key was never replaced
	}
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	keys, ok := parseSealKeys(text)
	if !ok { // the parser's error would quote the content
		return nil, fmt.Errorf("trust: %s is damaged: delete it, and this machine gets the keys from the active metaserver", path)
	}
	if !bytes.Equal(keys.GetClusterId(), cluster) {
		return nil, nil //nolint:nilnil // the machine was in another cluster
	}
	return keys, nil
}

func parseSealKeys(text []byte) (keys *metav1.SealKeys, ok bool) {
	keys = &metav1.SealKeys{}
	err := protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, keys)
	all := slices.Concat([][]byte{keys.GetSecret()}, keys.GetPendingSecrets(), keys.GetEarlierSecrets())
	return keys, err == nil && !slices.ContainsFunc(all, func(key []byte) bool { return len(key) != SealKeySize })
}

// MergeSealKeys returns the keys of a machine that had old, which may be nil, and receives news. A key that was replaced
// never seals again. A pending key is dropped only when another one begins to seal.
func MergeSealKeys(old, news *metav1.SealKeys) *metav1.SealKeys {
	out := &metav1.SealKeys{ClusterId: news.GetClusterId(), Secret: news.GetSecret(), PendingSecrets: news.GetPendingSecrets()}
	if hasKey(old.GetEarlierSecrets(), news.GetSecret()) {
		out.Secret = old.GetSecret()
	}
	if bytes.Equal(out.GetSecret(), old.GetSecret()) {
		out.PendingSecrets = slices.Concat(old.GetPendingSecrets(), news.GetPendingSecrets())
	}
	earlier := slices.Concat(old.GetEarlierSecrets(), news.GetEarlierSecrets(), [][]byte{old.GetSecret()})
	out.EarlierSecrets = distinctKeys(earlier, out.GetSecret())
	out.PendingSecrets = distinctKeys(out.GetPendingSecrets(), out.GetSecret())
	return out
}

func hasKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// distinctKeys returns each of the keys once, except an empty one and omit.
func distinctKeys(keys [][]byte, omit []byte) (out [][]byte) {
	for _, key := range keys {
		if len(key) > 0 && !bytes.Equal(key, omit) && !hasKey(out, key) {
			out = append(out, key)
		}
	}
	return out
}

// SaveSealKeys durably merges keys into those in the directory of an Identity. It also brings seal.key up to date,
// unless an administrator has put an unknown key there.
func SaveSealKeys(dir string, keys *metav1.SealKeys) error {
	return locked(dir, func(dir *node) error {
		text, err := dir.read(sealKeysFile)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		old, ok := parseSealKeys(text)
		if !ok || !bytes.Equal(old.GetClusterId(), keys.GetClusterId()) {
			old = nil
		}
		merged := MergeSealKeys(old, keys)
		if err := updateSealKey(dir, merged); err != nil || proto.Equal(old, merged) {
			return err
		}
		text, err = protojson.MarshalOptions{Multiline: true}.Marshal(merged)
		if err != nil {
			return fmt.Errorf("trust: %w", err)
		}
		return dir.write(sealKeysFile, append(text, '\n'), 0o600)
	})
}

// updateSealKey writes seal.key if it is missing or has an earlier key.
func updateSealKey(dir *node, keys *metav1.SealKeys) error {
	text, err := dir.read(sealFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if key, err := ParseSealKey(text); err == nil && !hasKey(keys.GetEarlierSecrets(), key) {
		return nil
	}
	return dir.write(sealFile, []byte(hex.EncodeToString(keys.GetSecret())+"\n"), 0o600)
}

// sealKeyIDs identifies the keys on disk. A file that cannot be read has none, so the active metaserver sends them again.
func (i *Identity) sealKeyIDs() *metav1.SealKeyIDs {
	ids := &metav1.SealKeyIDs{}
	keys, err := ReadSealKeys(i.dir, i.State().GetClusterId())
	if err != nil || keys == nil {
		return ids
	}
	ids.Current = SealKeyID(keys.GetSecret())
	for _, key := range keys.GetPendingSecrets() {
		ids.Pending = append(ids.Pending, SealKeyID(key))
	}
	return ids
}
