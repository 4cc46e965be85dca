package catalog

import "testing"

// TestUserIsPrintable: a CHAP user ends up in terminals, in commands for hosts and in login text.
func TestUserIsPrintable(t *testing.T) {
	for user, valid := range map[string]bool{"vm1@example.com": true, "o'neil, Büro": true, "u\x1b[2K": false, "m\x00k=v": false, "u\u009b": false, "u\u202e": false} {
		for _, g := range []Grant{{ChapUser: user, MutualUser: "m"}, {ChapUser: "u", MutualUser: user}} {
			g.Name = anyInitiator
			g.ChapSecret = "secret-of-twelve"
			g.MutualSecret = "another-secret"
			if err := g.check(); (err == nil) != valid {
				t.Errorf("%q and %q: %v", g.ChapUser, g.MutualUser, err)
			}
		}
	}
}
