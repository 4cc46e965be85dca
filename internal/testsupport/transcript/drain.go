package transcript

import (
	"context"
	"fmt"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// The command line drains a disk only to remove it. These steps make the API's calls one at a time, as a program can.

func drain(c *Call) error {
	return onChunkserver(c, func(ctx context.Context, id uint64) error {
		_, err := c.Cluster().Admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: id})
		return err
	})
}

func undrain(c *Call) error {
	return onChunkserver(c, func(ctx context.Context, id uint64) error {
		_, err := c.Cluster().Admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: id, Cancel: true})
		return err
	})
}

func drained(c *Call) error {
	return onChunkserver(c, func(ctx context.Context, id uint64) error {
		r, err := c.Cluster().Admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: id})
		if s := r.GetChunkserver(); s.GetCopysets()+s.GetFormerCopysets() > 0 {
			return fmt.Errorf("chunkserver %d has %d copysets, and %d still depend on it", id, s.GetCopysets(), s.GetFormerCopysets())
		}
		return err
	})
}

func forget(c *Call) error {
	return onChunkserver(c, func(ctx context.Context, id uint64) error {
		_, err := c.Cluster().Admin.RemoveChunkserver(ctx, &metav1.RemoveChunkserverRequest{Id: id})
		return err
	})
}

// onChunkserver makes a call about the chunkserver whose id is the step's argument.
func onChunkserver(c *Call, call func(ctx context.Context, id uint64) error) error {
	id, err := strconv.ParseUint(c.Args[0], 10, 64)
	if err != nil {
		return mistakef("%q is not the id of a chunkserver", c.Args[0])
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), metaclient.AdminTimeout)
	defer cancel()
	return call(ctx, id)
}
