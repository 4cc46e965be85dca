package metaserver_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// TestDamagedDiskIsNotFormatted: a disk that has lost its superblock looks blank, but can be repaired. It is not formatted
// while data has no quorum without it.
func TestDamagedDiskIsNotFormatted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, agents := withAgents(t)
		agents[1].Pull("DISK-2")
		agents[1].Plug("DISK-2")
		c.Chunkservers[2].Stop()
		c.awaitDisk(2, apistate.DiskMissing)
		c.awaitDisk(3, apistate.DiskDown)
		_, err := c.addDrive(&metav1.AddDiskRequest{Serial: "DISK-2"})
		wantCode(t, err, codes.FailedPrecondition, "is disk 2")

		c.Chunkservers[2].Start()
		c.Await("the replacement", time.Minute, func() error {
			_, err := c.addDrive(&metav1.AddDiskRequest{Serial: "DISK-2", Replaces: 2})
			return err
		})
	})
}
