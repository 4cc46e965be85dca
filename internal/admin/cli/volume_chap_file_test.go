package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestCHAPFile(t *testing.T) {
	read := func(text string) (*metav1.SanLogin, error) {
		inv := &invocation{command: &cobra.Command{}}
		inv.command.SetIn(strings.NewReader(text))
		return inv.readCHAPFile(t.Context(), "-")
	}
	oneWay := &metav1.SanLogin{User: "u", Secret: "hid#den= 1"}
	const plain = "user=u\nsecret=hid#den= 1"
	for text, want := range map[string]*metav1.SanLogin{
		plain: oneWay,
		"\ufeff# old SAN\r\n\r\n User = u \r\nSECRET\t= \"hid#den= 1\" \r\n": oneWay,
		"\xff\xfe" + strings.Join(strings.Split(plain, ""), "\x00") + "\x00": oneWay,
		"node.startup = manual\nnode.session.auth.authmethod = CHAP\nnode.session.auth.username = u\nnode.session.auth.password = hid#den= 1\n" +
			"node.session.auth.username_in = <empty>\ndiscovery.sendtargets.auth.password = other\n": oneWay,
		"user=u\nsecret=s\nmutual_user=t\nmutual-secret='m'\n": {User: "u", Secret: "s", TargetUser: "t", TargetSecret: "m"},
	} {
		if got, err := read(text); err != nil || !proto.Equal(got, want) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"":                                  "needs the lines",
		"hidden\n":                          "in line 1",
		"user=u\nhidden==\n":                "in line 2",
		"user=u\nsecret=\n":                 "needs the lines",
		plain + "\nsecret=hidden":           "second value",
		plain + "\nmutual-secret=hidden":    "needs both",
		"user=u\nsecret=hid\u00adden":       "stray",
		"username = u\npassword = ********": "--show",
	} {
		if _, err := read(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hid") {
			t.Errorf("%q: %v; want %q, and no secret", text, err, want)
		}
	}
}
