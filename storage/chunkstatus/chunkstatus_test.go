package chunkstatus

import (
	"testing"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

func TestEveryStatusHasWords(t *testing.T) {
	for number, name := range chunkv1.Status_name {
		if s := chunkwire.Status(number); s > chunkwire.OK && reasons[s] == "" {
			t.Errorf("%s has no reason", name)
		}
	}
	const want = "copyset 7 is too busy (queue full): try again, and see ashlar status if it fails again"
	if err := Error(7, &chunkwire.Result{Status: chunkwire.Busy, Message: "queue full"}); err.Error() != want {
		t.Error(err)
	}
}
