package trustrpc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// requestMax bounds the text of a request in the audit log, in bytes.
	requestMax = 2048
	// entriesDefault and entriesMax bound the entries of one answer.
	entriesDefault, entriesMax = 100, 1000
	// readMax bounds the entries that one call reads.
	readMax = 10_000
)

// requestText returns a request as JSON without its secrets.
func requestText(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return "{}"
	}
	m = proto.Clone(m)
	hide(m.ProtoReflect())
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	var short bytes.Buffer
	if err != nil || json.Compact(&short, text) != nil {
		return "{}"
	}
	if short.Len() > requestMax {
		return strings.ToValidUTF8(short.String()[:requestMax], "") + "…"
	}
	return short.String()
}

// hide removes all fields of bytes from a message, and replaces each text whose field has "secret" in its name.
func hide(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		secret := f.Kind() == protoreflect.StringKind && strings.Contains(string(f.Name()), "secret")
		switch {
		case f.Kind() == protoreflect.BytesKind, f.IsMap(), secret && f.IsList():
			m.Clear(f)
		case secret:
			m.Set(f, protoreflect.ValueOfString("(hidden)"))
		case f.Message() != nil && f.IsList():
			for n := range v.List().Len() {
				hide(v.List().Get(n).Message())
			}
		case f.Message() != nil:
			hide(v.Message())
		}
		return true
	})
}

// ListAudit implements metav1.TrustServer.
func (s *Server) ListAudit(ctx context.Context, r *metav1.ListAuditRequest) (*metav1.ListAuditReply, error) {
	out, limit := &metav1.ListAuditReply{}, int(min(cmp.Or(r.GetLimit(), entriesDefault), entriesMax))
	read := 0
	return out, s.o.Term(ctx).Audit.Each(ctx, r.GetBefore(), func(e *metastore.Entry) bool {
		_, name, _ := strings.Cut(e.Caller, " ")
		if e.TimeUnixMs >= r.GetSinceUnixMs() && slices.Contains([]string{"", name, e.Caller}, r.GetCaller()) {
			out.Entries = append(out.Entries, &metav1.AuditEntry{
				Number: e.Number, TimeUnixMs: e.TimeUnixMs, Caller: e.Caller, Address: e.Address, Call: e.Call, Request: e.Request,
			})
		}
		if read++; len(out.Entries) == limit || read == readMax {
			out.Next = e.Number
		}
		return out.Next == 0
	})
}
