package login

import (
	"bytes"
	"strings"
	"testing"
)

// TestAliasIsValidText: an alias fits a string of protobuf, and is short enough for a report of all sessions.
func TestAliasIsValidText(t *testing.T) {
	for sent, want := range map[string]string{
		"Büro-PC":                  "Büro-PC",
		"B\xfcro-PC":               "B\uFFFDro-PC",
		strings.Repeat("€,", 1500): strings.Repeat("€,", 63) + "€",
		strings.Repeat(",€", 1500): strings.Repeat(",€", 63) + ",",
	} {
		h := newHost(t, DefaultConfig(), newTestEnv())
		h.say(oper, full, with("InitiatorAlias="+sent)...)
		if h.done == nil {
			t.Fatalf("%.20q: %v", sent, h.err)
		}
		if h.done.InitiatorAlias != want {
			t.Errorf("got %.300q, want %q", h.done.InitiatorAlias, want)
		}
	}
}

// TestStoredNameAddsNoKey: a NUL in a mutual CHAP user, which earlier releases have stored, does not end its pair.
func TestStoredNameAddsNoKey(t *testing.T) {
	auth := mutual
	auth.Mutual = &MutualCredentials{User: "m\x00TargetAddress=127.0.0.1:9", Secret: mutual.Mutual.Secret}
	h := toChallenge(t, auth, "5")
	h.say(sec, oper, "CHAP_N=alice", "CHAP_R="+h.response(hostSecret), "CHAP_I=1", "CHAP_C="+encodeBinary(bytes.Repeat([]byte{7}, 16)))
	if _, added := h.last[keyTargetAddress]; added || h.last[keyCHAPN] == "" {
		t.Errorf("the response is %q, %v", h.last, h.err)
	}
}
