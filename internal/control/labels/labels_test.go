package labels

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func many(n, valueSize int) map[string]string {
	out := map[string]string{}
	for i := range n {
		out[fmt.Sprintf("%02d", i)] = strings.Repeat("v", valueSize)
	}
	return out
}

func TestCheck(t *testing.T) {
	for i, c := range []struct {
		labels map[string]string
		want   string
	}{
		{nil, ""},
		{map[string]string{"csi.ashlar.dev/claim": "Größe, a=b", "empty": ""}, ""},
		{map[string]string{strings.Repeat("k", keyMax): strings.Repeat("v", valueMax)}, ""},
		{many(countMax, totalMax/countMax-2), ""},
		{many(countMax, totalMax/countMax-1), "must total at most"},
		{many(countMax+1, 0), "at most 32 labels"},
		{map[string]string{"": "v"}, "not a valid label key"},
		{map[string]string{"a b": "v"}, "not a valid label key"},
		{map[string]string{strings.Repeat("k", keyMax+1): ""}, "not a valid label key"},
		{many(1, valueMax+1), "at most 256 bytes"},
		{map[string]string{"k": "\x1b[2J"}, "printable"},
		{map[string]string{"k": "\xff"}, "printable"},
	} {
		if err := Check(c.labels); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("case %d: %v, want %q", i, err, c.want)
		}
	}
}

func TestChange(t *testing.T) {
	old := map[string]string{"a": "1", "b": "2"}
	got, err := Change(old, map[string]string{"a": "3"}, []string{"b", "absent"})
	if err != nil || !maps.Equal(got, map[string]string{"a": "3"}) || old["a"] != "1" || len(old) != 2 {
		t.Errorf("got %v, %v, and the old labels are %v", got, err, old)
	}
	if _, err := Change(old, old, []string{"a"}); err == nil {
		t.Error("a label was both set and removed")
	}
	if _, err := Change(many(countMax, 0), old, nil); err == nil {
		t.Error("the existing labels do not count against the limit")
	}
}

func TestSelector(t *testing.T) {
	all := map[string]string{"app": "db", "empty": "", "sum": "a=b"}
	for text, want := range map[string]bool{
		"": true, "app=db": true, "app==db": true, " app = db , empty": true, "app=d": false, "app=": false, "empty=": true, "other=": false,
		"app!=db": false, "app!=web": true, "other!=x": true, "app": true, "other": false, "!app": false, "!other": true,
		"app=db,other": false, "sum=a=b": true,
	} {
		if s, err := ParseSelector(text); err != nil || s.Matches(all) != want {
			t.Errorf("%q: %v, want a match: %v", text, err, want)
		}
	}
	for _, text := range []string{" ", ",", "a,", "=v", "!", "!a=b", "a in (b)", strings.Repeat("a,", termsMax) + "a"} {
		if _, err := ParseSelector(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
