package scenario

import (
	"strings"
	"testing"
	"time"
)

// TestOrphansWithWrongClock: the age of a deletion counts only as far as the cluster has run since.
func TestOrphansWithWrongClock(t *testing.T) {
	long(t)
	for _, how := range []string{"ahead-at-job", "behind-at-deletion"} {
		t.Run(how, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, "open small chunkservers=1 metaserver.replicas=1")
				r.run("repository add r $DIR/r --key-file $DIR/key")
				r.run("volume create db --size 16MiB")
				r.run("backup create db --repository r --wait")
				own := r.Active().Machine
				if how == "behind-at-deletion" {
					own.SetClock(-60 * oneDay)
					time.Sleep(10 * time.Second)
				}
				r.run("volume delete db --now")
				own.SetClock(0)
				if how == "ahead-at-job" {
					own.SetClock(60 * oneDay)
				}
				time.Sleep(time.Minute)
				r.run("backup orphans delete --older-than 30d --yes")
				if !strings.Contains(r.run("backup list"), "db") {
					t.Error("the last backup of a volume that was deleted a minute ago is gone")
				}
			})
		})
	}
}
