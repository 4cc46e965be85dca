package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
)

// Channel converts a notification channel to its API message.
func Channel(c notify.Info) *metav1.Channel {
	ms := func(t time.Time) int64 { return max(t.UnixMilli(), 0) }
	return &metav1.Channel{
		Name: c.Name, Kind: c.Kind, Destination: c.Destination, Severity: string(c.Severity), HeartbeatSeconds: uint32(c.Heartbeat / time.Second),
		CreatedUnixMs: ms(c.Created), LastDeliveryUnixMs: ms(c.Delivered), LastError: c.Error, LastErrorUnixMs: ms(c.Failed), Failing: c.Failing,
		Queued: uint32(c.Queued),
	}
}
