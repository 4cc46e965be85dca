package csi

import (
	"context"
	"path"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// loggedFields are the only fields of a request that are logged. Secrets, mount flags and the publish context must not be.
var loggedFields = []protoreflect.Name{"name", "volume_id", "source_volume_id", "snapshot_id", "group_snapshot_id", "node_id"}

// callLog logs each call when it ends.
type callLog struct{ log *zap.Logger }

func (c callLog) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	began := time.Now()
	reply, err := handle(ctx, request)
	var ids []zap.Field
	if m, ok := request.(proto.Message); ok {
		r := m.ProtoReflect()
		for _, name := range loggedFields {
			if f := r.Descriptor().Fields().ByName(name); f != nil && r.Has(f) {
				ids = append(ids, zap.String(string(name), r.Get(f).String()))
			}
		}
	}
	c.ended(info.FullMethod, began, err, ids)
	return reply, err
}

func (c callLog) stream(server any, s grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	began := time.Now()
	err := handle(server, s)
	c.ended(info.FullMethod, began, err, nil)
	return err
}

func (c callLog) ended(fullMethod string, began time.Time, err error, ids []zap.Field) {
	method := path.Base(fullMethod)
	fields := append([]zap.Field{zap.String("method", method), zap.Duration("took", time.Since(began))}, ids...)
	st := status.Convert(err)
	switch {
	case err != nil:
		c.log.Warn("call failed", append(fields, zap.Stringer("code", st.Code()), zap.String("error", st.Message()))...)
	case strings.Contains(method, "Get") || strings.Contains(method, "List") || method == "Probe":
		c.log.Debug("call succeeded", fields...)
	default:
		c.log.Info("call succeeded", fields...)
	}
}
