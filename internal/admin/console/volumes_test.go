package console

import (
	"strings"
	"testing"
)

func TestTooFewReplicas(t *testing.T) {
	const lacks = "fewer working replicas than it should"
	f := newFake(t)
	for _, c := range []struct {
		volume     string
		list, page []string
	}{
		{``, []string{"!too few", "!one copy"}, []string{"!too few", "!" + lacks, "!One copy"}},
		{`degraded: true`, []string{"not mapped too few replicas"}, []string{"not mapped too few replicas", lacks, "overview has the cause"}},
		{`degraded: true stalled: "no quorum"`, []string{"I/O stalled", "!too few"}, []string{"I/O is stalled", "!" + lacks}},
		{
			`degraded: true one_copy_since_unix_ms: 60000`,
			[]string{"one copy since 1970-01-01 00:01:00 UTC", "!too few"},
			[]string{"One copy since 1970-01-01 00:01:00 UTC", "!" + lacks},
		},
	} {
		f.reply("ListVolumes", `volumes {name: "db" `+c.volume+`}`)
		f.reply("ShowVolume", `name: "db" `+c.volume)
		f.see("/volumes", "", c.list...)
		f.see("/volume?name=db", "", c.page...)
	}
}

func TestTimesCanBeLocalized(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" created_unix_ms: 60000`)
	f.reply("ListAudit", `entries {call: "Join" request: "{\"time_unix_ms\":\"60000\"}"}`)
	for _, target := range []string{"/volume?name=db", "/audit"} {
		if page := f.see(target, "").Body.String(); !strings.Contains(page, `<time datetime="1970-01-01T00:01:00Z">1970-01-01 00:01:00 UTC</time>`) {
			t.Errorf("%s has no time element: %s", target, page)
		}
	}
}
