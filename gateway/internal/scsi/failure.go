package scsi

import (
	"context"
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// fail ends c with CHECK CONDITION, in the sense data format of the logical unit's D_SENSE.
func (c *Command) fail(d sense.Data) {
	c.check(d, c.unit.Settings()&reservation.DescriptorSense != 0)
}

// refuse ends c with a field pointer, which is for ILLEGAL REQUEST only.
func (c *Command) refuse(code sense.Code, field sense.Field) {
	c.fail(sense.Data{Code: code, Field: field})
}

// failBackend ends c because the Backend returned err. When ctx is done, c has no status.
func (c *Command) failBackend(ctx context.Context, err error, writing bool) {
	if c.trial == trialLater { // Try resets c
		return
	}
	if done := ctx.Err(); done != nil {
		c.clearResult()
		c.aborted = done
		return
	}
	var place *backend.Error
	var protected protectedError
	switch {
	case errors.Is(err, backend.ErrAccessChanged):
		c.again = true
	case backend.StatusOf(err) != sam.StatusGood:
		c.Status = backend.StatusOf(err)
	case errors.As(err, &protected):
		c.fail(sense.Data{Code: protected.code})
	case backend.SenseOf(err) != sense.NoSense:
		c.fail(sense.Data{Code: backend.SenseOf(err)})
	case errors.Is(err, backend.ErrMedium):
		d := sense.Data{Code: sense.UnrecoveredReadError}
		if writing {
			d.Code = sense.WriteError
		}
		if errors.As(err, &place) && place.Offset >= 0 {
			d.Info = uint64(place.Offset) >> c.unit.Shift()
			d.HasInfo = true
		}
		c.fail(d)
	default:
		c.fail(sense.Data{Code: sense.InternalTargetFailure})
	}
}
