package qos

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

func TestLimitWith(t *testing.T) {
	u64 := func(n uint64) *uint64 { return &n }
	u32 := func(n uint32) *uint32 { return &n }
	full := Limit{5000, 200 << 20, 60_000, 200}
	for _, c := range []struct {
		old     Limit
		r       Change
		want    Limit
		refused string
	}{
		{r: Change{IOPS: u64(100), BytesPerSecond: u64(10 << 20), Weight: u32(1)}, want: Limit{100, 10 << 20, 0, 1}},
		{r: Change{IOPS: u64(1e8), BytesPerSecond: u64(1 << 40), BurstMs: u32(3_600_000), Weight: u32(10_000)}, want: Limit{1e8, 1 << 40, 3_600_000, 10_000}},
		{r: Change{BurstMs: u32(1000), Weight: u32(100)}},
		{old: full, r: Change{IOPS: u64(700)}, want: Limit{700, 200 << 20, 60_000, 200}},
		{old: full, r: Change{IOPS: u64(0)}, want: Limit{0, 200 << 20, 60_000, 200}},
		{old: full, r: Change{BurstMs: u32(0), Weight: u32(0)}, want: Limit{5000, 200 << 20, 0, 0}},
		{old: full, r: Change{IOPS: u64(0), BytesPerSecond: u64(0)}, want: Limit{Weight: 200}},
		{old: full, r: Change{IOPS: u64(0), BytesPerSecond: u64(0), BurstMs: u32(60_000)}, want: Limit{Weight: 200}},
		{old: full, r: Change{}, refused: "nothing to change"},
		{r: Change{BurstMs: u32(2000)}, refused: "a burst needs a limit"},
		{r: Change{IOPS: u64(99)}, refused: "99 IOPS is out of range"},
		{r: Change{IOPS: u64(1e8 + 1)}, refused: "IOPS is out of range"},
		{r: Change{BytesPerSecond: u64(10<<20 - 1)}, refused: "choose 10MiB to 1TiB"},
		{r: Change{BytesPerSecond: u64(1<<40 + 1)}, refused: "choose 10MiB to 1TiB"},
		{old: full, r: Change{BurstMs: u32(999)}, refused: "999ms is out of range"},
		{old: full, r: Change{BurstMs: u32(3_600_001)}, refused: "choose 1s to 1h"},
		{r: Change{Weight: u32(10_001)}, refused: "choose 1 to 10000"},
	} {
		got, err := c.old.With(c.r)
		if c.refused == "" && (err != nil || got != c.want) ||
			c.refused != "" && (!apierr.Is(err, apierr.Invalid) || !strings.Contains(err.Error(), c.refused) || got != c.old) {
			t.Errorf("%+v with %+v: %+v, %v", c.old, c.r, got, err)
		}
	}
}
