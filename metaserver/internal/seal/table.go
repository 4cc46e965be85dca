package seal

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// Table describes the sealed fields of a table in the store, so that the key can be replaced.
type Table struct {
	Name string
	// Fields returns the sealed fields of a record, which is JSON. It returns none for a damaged record.
	Fields func(key string, record []byte) []Field
}

// TableOf returns the Table for records of the type T.
func TableOf[T any](name string, fields func(key string, record *T) []Field) Table {
	return Table{name, func(key string, record []byte) []Field {
		v := new(T)
		if json.Unmarshal(record, v) != nil {
			return nil
		}
		return fields(key, v)
	}}
}

// Field is a sealed field of a record.
type Field struct {
	// Sealed is empty if the field is not set.
	Sealed []byte
	Place  string
	// Secrets returns the secrets in the decrypted field. It is called with "" if the field cannot be decrypted.
	Secrets func(plain string) []Secret
}

// Secret is a secret with the way to change it. See metav1.NeededChange for the fields.
type Secret struct {
	Value                 string
	Kind, Subject, Advice string
	Commands              []string
}

// Whole returns the Field.Secrets of a field that is one secret.
func Whole(s Secret) func(string) []Secret {
	return func(plain string) []Secret {
		whole := s
		whole.Value = plain
		return []Secret{whole}
	}
}

// Command returns the line for a command of ashlar, with its arguments quoted for a shell.
func Command(command string, arguments ...string) string {
	words := []string{"ashlar", command}
	for _, a := range arguments {
		words = append(words, action.QuoteUnless(a, "_.:,-=@"))
	}
	return strings.Join(words, " ")
}

// Fingerprint identifies a secret to a holder of the key that seals.
type Fingerprint uint64

func (s *Sealer) fingerprint(secret string) Fingerprint {
	mac := hmac.New(sha256.New, s.keys[0].secret)
	_, _ = mac.Write([]byte("fingerprint\x00" + secret)) // it never fails
	return Fingerprint(binary.BigEndian.Uint64(mac.Sum(nil)))
}

// Reseal returns a record in which the fields of earlier keys are sealed with the current one, and the fingerprints of
// their secrets. All other bytes stay as they are, also fields that cannot be decrypted or that this release does not know.
func (s *Sealer) Reseal(t Table, key string, record []byte) (out []byte, exposed []Fingerprint) {
	quoted := func(sealed []byte) []byte { return []byte(`"` + base64.StdEncoding.EncodeToString(sealed) + `"`) }
	out = record
	for _, f := range t.Fields(key, record) {
		plain, index, err := s.open(f.Sealed, f.Place)
		if err != nil || index == 0 {
			continue
		}
		out = bytes.ReplaceAll(out, quoted(f.Sealed), quoted(s.Seal(plain, f.Place)))
		for _, secret := range f.Secrets(plain) {
			exposed = append(exposed, s.fingerprint(secret.Value))
		}
	}
	return out, exposed
}

// WithExposed returns a Sealer with the same keys that knows the fingerprints from Reseal.
func (s *Sealer) WithExposed(exposed map[Fingerprint]bool) *Sealer { return &Sealer{s.keys, exposed} }

// Exposed reports whether the holder of an earlier key may know a secret. s may be nil.
func (s *Sealer) Exposed(secret string) bool {
	return s != nil && len(s.exposed) > 0 && s.exposed[s.fingerprint(secret)]
}
