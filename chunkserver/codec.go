package chunkserver

import (
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
)

// versionBuffers holds the data of the replies of ReadVersion.
var versionBuffers bulkcodec.Pool

// serverCodec is the protobuf codec, except that it sends the data of a ReadVersionReply without a copy. It takes
// ownership of that data, which gRPC returns to versionBuffers once it has been sent.
type serverCodec struct{ encoding.CodecV2 }

func newServerCodec() serverCodec { return serverCodec{encoding.GetCodecV2(protocodec.Name)} }

// Marshal implements encoding.CodecV2.
func (c serverCodec) Marshal(v any) (mem.BufferSlice, error) {
	reply, ok := v.(*chunkv1.ReadVersionReply)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	data := mem.NewBuffer(new(reply.GetData()), &versionBuffers)
	reply.Data = nil
	return bulkcodec.Codec{}.Marshal(&bulkcodec.Out{Data: mem.BufferSlice{data}, Rest: reply})
}
