package metaclient

import (
	"context"
	"slices"
	"strconv"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// volumeLister lists the volumes 0 to count-1.
type volumeLister struct {
	grpc.ClientConnInterface
	count, calls int
}

func (l *volumeLister) Invoke(_ context.Context, _ string, args, reply any, _ ...grpc.CallOption) error {
	l.calls++
	out := reply.(*metav1.ListVolumesReply)
	out.After = field(args, "after").String()
	first, _ := strconv.Atoi(out.GetAfter()) // 0 if it is empty
	end := min(l.count, first+int(field(args, "limit").Uint()))
	if end < l.count {
		out.Next = strconv.Itoa(end)
	}
	for id := first; id < end; id++ {
		out.Volumes = append(out.Volumes, &metav1.Volume{Id: uint64(id)})
	}
	return nil
}

// TestPager: a caller without a limit gets each entry once.
func TestPager(t *testing.T) {
	const count = 2*pageSize + 1
	dynamic := dynamicpb.NewMessage((&metav1.ListVolumesRequest{}).ProtoReflect().Descriptor())
	for name, c := range map[string]struct {
		request        proto.Message
		calls, entries int
		next           string
	}{
		"all":             {&metav1.ListVolumesRequest{}, 3, count, ""},
		"nil":             {(*metav1.ListVolumesRequest)(nil), 3, count, ""},
		"through a proxy": {dynamic, 3, count, ""},
		"one page":        {&metav1.ListVolumesRequest{Limit: 5}, 1, 5, "5"},
	} {
		lister := &volumeLister{count: count}
		reply := &metav1.ListVolumesReply{}
		if err := (pager{lister}).Invoke(t.Context(), metav1.Admin_ListVolumes_FullMethodName, c.request, reply); err != nil {
			t.Fatal(err)
		}
		ascending := slices.IsSortedFunc(reply.GetVolumes(), func(a, b *metav1.Volume) int { return int(a.GetId()) - int(b.GetId()) })
		if len(reply.GetVolumes()) != c.entries || !ascending || lister.calls != c.calls || reply.GetNext() != c.next || reply.GetAfter() != "" {
			t.Errorf("%s: %d volumes in %d calls, next %q, after %q", name, len(reply.GetVolumes()), lister.calls, reply.GetNext(), reply.GetAfter())
		}
	}
}
