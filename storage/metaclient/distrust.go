package metaclient

import (
	"context"
	"errors"
	"net"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// distrust records, by address, why a machine was not trusted. gRPC would pass on only the error's text, wrapped in its
// own.
type distrust struct{ why sync.Map }

// dialer returns a function that connects to metaservers and records the outcome.
func (d *distrust) dialer(id *trust.Identity) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		c, err := id.Dial(ctx, &net.Dialer{}, address, trust.Metaserver)
		var certificate *trust.CertificateError
		switch {
		case errors.As(err, &certificate):
			d.why.Store(address, certificate)
		case errors.Is(err, trust.ErrNoTLS):
			d.why.Store(address, err)
		default:
			d.why.Delete(address)
		}
		if err != nil {
			return nil, err
		}
		return c, nil
	}
}

// explain replaces the error of an attempt that found no trusted machine at addr. If all addresses present a bad
// certificate, the new error is not retryable.
func (d *distrust) explain(err error, addr string, all func() []string) error {
	why, ok := d.why.Load(addr)
	if !ok || status.Code(err) != codes.Unavailable {
		return err
	}
	code := codes.Unauthenticated
	for _, a := range all() {
		other, _ := d.why.Load(a)
		if _, wrong := other.(*trust.CertificateError); !wrong {
			code = codes.Unavailable
		}
	}
	return status.Errorf(code, "%v", why)
}
