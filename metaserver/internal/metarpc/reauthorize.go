package metarpc

import (
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
)

// reauthorizing returns a stream that rechecks an administrator's permission for each message, so a backup or restore
// stops when its user is removed or its token is revoked or expires. Daemons lose their connections instead.
func (s *Server) reauthorizing(stream grpc.ServerStream, c *auth.Credentials, method string) grpc.ServerStream {
	if !isAdminMethod(method) {
		return stream
	}
	return &checkedStream{stream, func() error { return authorize(stream.Context(), s.o.Identity, c, method, nil) }}
}

// checkedStream passes a message on only if check succeeds.
type checkedStream struct {
	grpc.ServerStream
	check func() error
}

func (c *checkedStream) SendMsg(m any) error {
	if err := c.check(); err != nil {
		return err
	}
	return c.ServerStream.SendMsg(m)
}

// RecvMsg checks afterwards, because the caller decides how long the read takes.
func (c *checkedStream) RecvMsg(m any) error {
	err := c.ServerStream.RecvMsg(m)
	if refusal := c.check(); refusal != nil {
		return refusal
	}
	return err
}
