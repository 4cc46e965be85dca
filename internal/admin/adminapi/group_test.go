package adminapi

import (
	"fmt"
	"testing"
)

func TestParseHosts(t *testing.T) {
	for text, want := range map[string]string{
		"iqn.a": "=iqn.a ",
		"# rack 1\r\n\r\na = iqn.a # old\r\nb=iqn.b": "a=iqn.a b=iqn.b ",
		"InitiatorName=iqn.a\rInitiatorName=iqn.b\r": "=iqn.a =iqn.b ",
		"iqn.a\nb iqn.b": "line 2 is not one host: write IQN or NAME=IQN",
		"a,iqn.a":        "line 1 is not one host: write IQN or NAME=IQN",
		"a=":             "line 1 is not one host: write IQN or NAME=IQN",
		"# none\n":       "the list has no host: write IQN or NAME=IQN in each line",
	} {
		hosts, err := ParseHosts(text)
		got := ""
		for _, h := range hosts {
			got += fmt.Sprintf("%s=%s ", h.GetName(), h.GetInitiator())
		}
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
