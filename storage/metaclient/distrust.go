package metaclient

import (
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// distrust records, by address, why a machine was not trusted. gRPC would pass on only the error's text, wrapped in its
// own.
type distrust struct{ why sync.Map }

// record notes the outcome of an attempt to connect.
func (d *distrust) record(address string, err error) {
	var certificate *trust.CertificateError
	switch {
	case errors.As(err, &certificate):
		d.why.Store(address, certificate)
	case errors.Is(err, trust.ErrNoTLS):
		d.why.Store(address, err)
	default:
		d.why.Delete(address)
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
