package adminapi

import (
	"fmt"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// parsedHosts returns the hosts in a text, or the error. In both, @ stands for the beginning of an IQN.
func parsedHosts(text string, t *metav1.Target) string {
	const prefix = "iqn.1998-01.com.example:"
	hosts, err := ParseHosts(strings.ReplaceAll(text, "@", prefix), t)
	var got []string
	for _, h := range hosts {
		got = append(got, fmt.Sprintf("%s=%s", h.GetName(), h.GetInitiator()))
	}
	if err != nil {
		got = []string{err.Error()}
	}
	return strings.ReplaceAll(strings.Join(got, " "), prefix, "@")
}

func TestParseHosts(t *testing.T) {
	for text, want := range map[string]string{
		"@1": "=@1",
		"Asset,Host,IQN\nA1,a,@1\n#N/A,b,@2\n#REF!,c,@3":                    "a=@1 b=@2 c=@3",
		"#,Host,IQN\n1,a,@1\n#,b,@2\n#3,c,@3":                               "a=@1",
		"Rack;Host;IQN\nRack #3;a;@1\nRack #4;b;@2":                         "a=@1 b=@2",
		"#\tour hosts\na=@1\n#b,@2\nserver # was,@3":                        "a=@1 =server",
		"# rack 1\r\n\r\na = @1 # old, slow\r\nb=@2":                        "a=@1 b=@2",
		"InitiatorName=@1\rInitiatorName=@2\r":                              "=@1 =@2",
		"a\t=\t@1\t# old\n\t@2\u00a0":                                       "a=@1 =@2",
		"server\nnew=old\n@1":                                               "=server new=old =@1",
		"a,@1\nb,@2":                                                        "a=@1 b=@2",
		"@1; a\n;\n@2; b":                                                   "a=@1 b=@2",
		"a\t\t@1\nb\t@2":                                                    "a=@1 b=@2",
		"a @1\n'@2'  “b”":                                                   "a=@1 b=@2",
		"\"NodeAddress\"\n\"@1\"":                                           "=@1",
		"Rechner;IQN\na;@1":                                                 "a=@1",
		"Host,Address\na,@1":                                                "a=@1",
		"Host,IQN\na,@1\n\ufeffIQN,Host\n@2,b":                              "a=@1 b=@2",
		"sep=;\nOur hosts;;\n\nRack;IQN;Host name\nRow #1, left;@1;a\n;@2;": "a=@1 =@2",
		"\ufeff#TYPE Selected.Port\r\n\"PSComputerName\",\"NodeAddress\",\"Type\"\r\n\"a\",\"@1\",\"iSCSI\"\r\n": "a=@1",
		"Name,VMHost,IScsiName\nvmhba65,a.example.com,@1":                                                        "a.example.com=@1",
		"Host,Notes,IQN\na,\"two\nlines, \"\"quoted\"\"\",@1\nb,,@2":                                             "a=@1 b=@2",
		"Host,IQN,Notes\na,@1,\"open\nb,@2,19\" rack":                                                            "a=@1 b=@2",
		"\nName NodeAddress\n---- -----------\na    @1\n":                                                        "a=@1",
	} {
		if got := parsedHosts(text, nil); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestParseHostsRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"# none\nHost,IQN\n":                "the list has no host",
		"a=":                                "line 1: it has no initiator name",
		"Host,Rack,IQN,Added":               "line 1: it has no initiator name",
		"a,ign.1998-01.com.example:1\nb,@2": "line 1: it has no initiator name",
		"Host,IQN\na,\nb,@2":                "line 2: it has no initiator name",
		"@1\n@2 @3":                         `line 2: it has two iSCSI names, "@2" and "@3"`,
		"a,rack,@1":                         `line 1: it is not clear what the host's name is in "a rack"`,
		"@hv 01":                            `line 1: it is not clear what the host's name is in "01"`,
		"@1\n\n@2\u200b":                    `line 3: "@2\u200b" has an invisible character (U+200B)`,
		"\u200b@1":                          "has an invisible character (U+200B)",
		"a,@hv\u00a01":                      "has an invisible character (U+00A0)",
		"@hv–1":                             "has a dash (U+2013) in place of a hyphen",
		"a iqn.1991-05.com.micro...":        "is cut off",
		"@hv…":                              "is cut off",
		"@ hv01":                            "is cut off",
		"@1@2":                              "is two names joined together",
		"{@1}":                              `has the character '{'`,
		"iqn.1998":                          `line 1: "iqn.1998" is not an iSCSI name`,
		"Host,Notes,IQN\na,\"x\ny\",@1\nb,,@2...": `line 4: "@2..." is cut off`,
	} {
		if got := parsedHosts(text, nil); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestStoredNamesStayUsable: a list that an earlier release has accepted can be applied to its target again.
func TestStoredNamesStayUsable(t *testing.T) {
	stored := &metav1.Target{Initiators: []*metav1.Initiator{{Name: "iqn.1998-01.com.example:hv–1"}}}
	if got := parsedHosts("a=@HV–1\nb=@2", stored); got != "a=@HV–1 b=@2" {
		t.Error(got)
	}
}

func TestCommentedHosts(t *testing.T) {
	const text = "# our hosts\nRack,Host,IQN\nRack #3,a,@1\n#3,b,@2\n#N/A,c,@3\nA,d,@4 # was @5\n"
	if got := CommentedHosts(strings.ReplaceAll(text, "@", "iqn.1998-01.com.example:")); len(got) != 1 || got[0] != 4 {
		t.Errorf("the hosts in comments are in the lines %v", got)
	}
}
