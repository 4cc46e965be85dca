package metaclient

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// pageSize is the number of entries that a client requests at a time.
const pageSize = 1000

// pagedMethods are the calls with the fields limit, after and next.
var pagedMethods = map[string]bool{
	metav1.Admin_ListVolumes_FullMethodName:   true,
	metav1.Admin_ListSnapshots_FullMethodName: true,
	metav1.Admin_ListTargets_FullMethodName:   true,
	metav1.Admin_ListSessions_FullMethodName:  true,
}

// pager is a connection that fetches a list without a limit in pages, so that its length is not bounded by the size of a
// message.
type pager struct{ grpc.ClientConnInterface }

// Invoke implements grpc.ClientConnInterface.
func (p pager) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if !pagedMethods[method] || field(args, "limit").Uint() != 0 {
		return p.ClientConnInterface.Invoke(ctx, method, args, reply, opts...)
	}
	request := args.(proto.Message).ProtoReflect().New().Interface() // Clone would keep a nil pointer
	proto.Merge(request, args.(proto.Message))
	setField(request, "limit", uint32(pageSize))
	whole := reply.(proto.Message)
	proto.Reset(whole)
	for {
		page := whole.ProtoReflect().New().Interface()
		if err := p.ClientConnInterface.Invoke(ctx, method, request, page, opts...); err != nil {
			return err
		}
		proto.Merge(whole, page)
		next := field(page, "next").String()
		if next == "" {
			setField(whole, "next", "")
			setField(whole, "after", field(args, "after").String())
			return nil
		}
		setField(request, "after", next)
	}
}

// field and setField use reflection, because a proxy passes dynamic messages.
func field(m any, name protoreflect.Name) protoreflect.Value {
	r := m.(proto.Message).ProtoReflect()
	return r.Get(r.Descriptor().Fields().ByName(name))
}

func setField(m proto.Message, name protoreflect.Name, value any) {
	r := m.ProtoReflect()
	r.Set(r.Descriptor().Fields().ByName(name), protoreflect.ValueOf(value))
}
