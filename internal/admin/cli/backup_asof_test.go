package cli

import (
	"testing"
	"time"
)

func TestParsePastTime(t *testing.T) {
	now := time.Date(2026, 12, 28, 12, 0, 0, 5e8, time.FixedZone("CET", 3600))
	for text, want := range map[string]string{
		"2026-12-27 10:30":           "2026-12-27T09:30:00Z",
		"2026-12-27T10:30:07":        "2026-12-27T09:30:07Z",
		"2026-12-27":                 "2026-12-26T23:00:00Z",
		"2026-12-27T09:30:00.9Z":     "2026-12-27T09:30:00Z",
		"2026-12-27 09:30:00 UTC":    "2026-12-27T09:30:00Z",
		"2026-12-27 04:30:00 -05:00": "2026-12-27T09:30:00Z",
		zonedTime(now):               "2026-12-28T11:00:00Z",
		"12h":                        "2026-12-27T23:00:00Z",
		"7d":                         "2026-12-21T11:00:00Z",
		"2026-12-28 12:01":           "",
		"-1h":                        "",
		"1970-01-01T00:00:00Z":       "",
		"2026-12-27 10:30 EST":       "",
		"10:30":                      "",
		"":                           "",
	} {
		parsed, err := parsePastTime(text, now)
		got := ""
		if err == nil {
			got = parsed.UTC().Format(time.RFC3339Nano)
		}
		if got != want {
			t.Errorf("%q is %q (%v), want %q", text, got, err, want)
		}
	}
}
