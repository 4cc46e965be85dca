package adminapi

import (
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestProgress(t *testing.T) {
	now := time.Unix(1e9, 0)
	minuteAgo := now.Add(-time.Minute).UnixMilli()
	for want, task := range map[string]*metav1.Task{
		"25 %, 3 of 12 copysets, -, 3 min":    {Kind: "drain", Done: 3, Total: 12, StartedUnixMs: minuteAgo},
		"0 %, 0 of 12 copysets, -, -":         {Kind: "drain", Total: 12},
		"50 %, 1GiB of 2GiB, 17.9 MB/s, 60 s": {Kind: "scrub", Done: 1 << 30, Total: 2 << 30, StartedUnixMs: minuteAgo},
		"100 %, 1GiB of 1GiB, -, -":           {Kind: "flatten", Done: 2 << 30, Total: 1 << 30},
		"25 %, 1GiB of 4GiB (3 of 12 copysets), 50.0 MB/s, 64 s": {
			Kind: "drain", Done: 3, Total: 12, Transfer: &metav1.Transfer{DoneBytes: 1 << 30, TotalBytes: 4 << 30, BytesPerSecond: 50e6, SecondsLeft: 64},
		},
		"-1 %, replicas left: 7, -, -": {Kind: "replicas", Transfer: &metav1.Transfer{ReplicasLeft: 7}},
		"-1 %, -, -, -":                {Kind: "move", StartedUnixMs: minuteAgo},
	} {
		if p := NewProgress(task, now); fmt.Sprintf("%d %%, %s, %s, %s", p.Percent, p.Amount, p.Rate, p.Left) != want {
			t.Errorf("want %s: %+v", want, p)
		}
	}
}
