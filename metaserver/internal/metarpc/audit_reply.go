package metarpc

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// auditSecrets stores the audit entry of a call whose reply has a secret, unless a change has already stored it. The
// reply must not be sent after an error.
func (t *activeTerm) auditSecrets(ctx context.Context, reply any) error {
	e := metastore.EntryOf(ctx)
	m, ok := reply.(proto.Message)
	if e == nil || !ok || !hasSecret(m.ProtoReflect()) || e.Number != 0 {
		return nil
	}
	return t.Audit.Note(ctx)
}

// isSecret reports whether a field of a reply gives access to its reader.
func isSecret(f protoreflect.FieldDescriptor) bool {
	name := string(f.Name())
	return strings.Contains(name, "secret") || name == "invitation" || name == "seal_key"
}

// hasSecret reports whether a secret is set in a message, at any depth.
func hasSecret(m protoreflect.Message) bool {
	for f, v := range m.Range {
		if isSecret(f) || holdsSecret(f, v) {
			return true
		}
	}
	return false
}

// holdsSecret reports whether a secret is set in the messages of a field.
func holdsSecret(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
	switch {
	case f.Message() == nil:
	case f.IsMap():
		for _, element := range v.Map().Range {
			if holdsSecret(f.MapValue(), element) {
				return true
			}
		}
	case f.IsList():
		for n := range v.List().Len() {
			if hasSecret(v.List().Get(n).Message()) {
				return true
			}
		}
	default:
		return hasSecret(v.Message())
	}
	return false
}
