package metarpc

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// Limits for a request in the audit log. Each field is shortened by itself, so a long one cannot hide another.
const (
	// A longer string keeps textHead bytes of its start and textTail of its end. Every valid name fits.
	textHead, textTail = 192, 64
	// namesMax bounds the distinct elements of a list. It is the size of the longest one that a call acts on, an access list.
	// Only DeleteOrphanedBackups acts on more, and logs each volume.
	namesMax = 4096
	// elementsMax bounds the lists without names: the ranges of an export, the pieces of an import and their checksums.
	elementsMax = 2
)

// requestDigest returns the hash that distinguishes a call from others with the same request name. It is stored in etcd, so
// secrets enter it only through an HMAC with key. Without a key they are left out.
func requestDigest(name, caller, method string, request any, key []byte) string {
	sum := sha256.New()
	_, _ = fmt.Fprintf(sum, "%q %q %q ", name, caller, method) // a hash returns no errors
	if m, ok := request.(proto.Message); ok {
		public, secret := withoutSecrets(m.ProtoReflect())
		sum.Write(marshalRequest(public.Interface()))
		if secret && key != nil {
			mac := hmac.New(sha256.New, key)
			_, _ = fmt.Fprintf(mac, "request digest %q ", name)
			mac.Write(marshalRequest(m))
			sum.Write(mac.Sum(nil))
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:20])
}

func marshalRequest(m proto.Message) []byte {
	b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m) // it was decoded, so it can be encoded
	return b
}

// requestText returns a request as JSON for the audit log.
func requestText(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return "{}"
	}
	public, _ := withoutSecrets(m.ProtoReflect())
	shorten(public)
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(public.Interface())
	var short bytes.Buffer
	if err != nil || json.Compact(&short, text) != nil {
		return "{}"
	}
	return short.String()
}

// withoutSecrets returns a copy of a message without its bytes fields and maps, except labels. It replaces the S3 access key id and
// each string whose field has "secret" in its name, and reports whether there was one.
func withoutSecrets(m protoreflect.Message) (public protoreflect.Message, found bool) {
	public = m.New()
	value := func(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		switch {
		case f.Message() != nil:
			inner, secret := withoutSecrets(v.Message())
			found = found || secret
			return protoreflect.ValueOfMessage(inner)
		case f.Kind() == protoreflect.StringKind && strings.Contains(string(f.Name()), "secret"), f.Name() == "access_key_id",
			f.Name() == "url" && !f.IsList() && hasCredentials(v.String()):
			found = true
			return protoreflect.ValueOfString("(hidden)")
		}
		return v
	}
	for f, v := range m.Range {
		switch {
		case f.IsMap() && (f.Name() == "labels" || f.FullName() == "ashlar.meta.v1.LabelVolumeRequest.set"):
			public.Set(f, v)
		case f.Kind() == protoreflect.BytesKind, f.IsMap():
		case f.IsList():
			list := public.Mutable(f).List()
			for n := range v.List().Len() {
				list.Append(value(f, v.List().Get(n)))
			}
		default:
			public.Set(f, value(f, v))
		}
	}
	return public, found
}

// hasCredentials reports whether the URL of a LUN has credentials. It is refused then.
func hasCredentials(url string) bool {
	_, err := sanurl.Parse(url)
	return errors.Is(err, sanurl.ErrCredentials)
}

// shorten applies the limits of the audit log to each field of a message. Labels are bounded before an entry is stored.
func shorten(m protoreflect.Message) {
	for f, v := range m.Range {
		switch {
		case f.IsMap():
		case f.IsList():
			shortenList(f, v.List())
		default:
			m.Set(f, shortValue(f, v))
		}
	}
}

// shortValue shortens a field that is not a list, or an element of one. It modifies a message.
func shortValue(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
	if f.Kind() == protoreflect.StringKind {
		return protoreflect.ValueOfString(shortText(v.String()))
	}
	if f.Message() != nil {
		shorten(v.Message())
	}
	return v
}

// shortenList drops duplicates before it truncates a list, because a call may ignore them.
func shortenList(f protoreflect.FieldDescriptor, list protoreflect.List) {
	if f.Kind() == protoreflect.Fixed32Kind || f.Message() != nil && !hasText(f.Message()) {
		list.Truncate(min(list.Len(), elementsMax))
	}
	seen := map[string]bool{}
	for n := 0; n < list.Len() && len(seen) < namesMax; n++ {
		v := shortValue(f, list.Get(n))
		key := v.String()
		if f.Message() != nil {
			key = string(marshalRequest(v.Message().Interface()))
		}
		if !seen[key] {
			list.Set(len(seen), v)
			seen[key] = true
		}
	}
	list.Truncate(len(seen))
}

// hasText reports whether a type of message has a string field.
func hasText(m protoreflect.MessageDescriptor) bool {
	for n := range m.Fields().Len() {
		if m.Fields().Get(n).Kind() == protoreflect.StringKind {
			return true
		}
	}
	return false
}

// shortText keeps the end of a long string too, because a number can be padded with zeros.
func shortText(s string) string {
	if len(s) <= textHead+textTail {
		return s
	}
	return strings.ToValidUTF8(s[:textHead]+"…"+s[len(s)-textTail:], "")
}
