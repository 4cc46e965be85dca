//go:build !linux

package portal

import "errors"

func socketDelivery(int) (delivery, error) { return delivery{}, errors.ErrUnsupported }
