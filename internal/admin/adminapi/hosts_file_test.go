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
		"#\tour hosts\na=@1\n#b,@2\n#\tc=@4\nserver # was,@3":               "a=@1 =server",
		"# rack 1\r\n\r\na = @1 # old, slow\r\nb=@2":                        "a=@1 b=@2",
		"InitiatorName=@1\rInitiatorName=@2\r":                              "=@1 =@2",
		"a\t=\t@1\t# old\n\t@2\u00a0":                                       "a=@1 =@2",
		"server\nnew=old\na=@1":                                             "=server new=old a=@1",
		"a,@1\nb,@2":                                                        "a=@1 b=@2",
		"@1; a\n;\n@2; b":                                                   "a=@1 b=@2",
		"a\t\t@1\nb\t@2":                                                    "a=@1 b=@2",
		"Host\t\tIQN\na\t\t\t@1\nlong-name\t@2":                             "a=@1 long-name=@2",
		"a @1\n'@2'  “b”":                                                   "a=@1 b=@2",
		"\"NodeAddress\"\n\"@1\"":                                           "=@1",
		"Host,Address\na,@1":                                                "a=@1",
		"Host,IQN\na,@1\n\ufeffIQN,Host\n@2,b":                              "a=@1 b=@2",
		"sep=;\nOur hosts;;\n\nRack;IQN;Host name\nRow #1, left;@1;a\n;@2;": "a=@1 =@2",
		"\ufeff#TYPE Selected.Port\r\n\"PSComputerName\",\"NodeAddress\",\"Type\"\r\n\"a\",\"@1\",\"iSCSI\"\r\n": "a=@1",
		"Name,VMHost,IScsiName\nvmhba65,a.example.com,@1":                                                        "a.example.com=@1",
		"Host,Notes,IQN\na,\"two\nlines, \"\"quoted\"\"\",@1\nb,,@2":                                             "a=@1 b=@2",
		"\nName NodeAddress\n---- -----------\na    @1\n":                                                        "a=@1",
	} {
		if got := parsedHosts(text, nil); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestStrayWords: a title, a key or an alias is neither a host nor its name.
func TestStrayWords(t *testing.T) {
	for text, want := range map[string]string{
		"Rack,IQN\na3,@1\na3,@2":                               "=@1 =@2",
		"Rack;IQN;Owner\na3;@1;bob":                            "=@1",
		"Rack,Name\na3,@1":                                     "=@1",
		"initiator-name @1\ninitiator-name @2":                 "=@1 =@2",
		"kvm1 iqn=@1\nkvm2 IQN = @2":                           "kvm1=@1 kvm2=@2",
		"InitiatorName=@1\nInitiatorAlias=kvm1":                "=@1",
		"kvm1: InitiatorName=@1\nkvm1: InitiatorAlias=my host": "kvm1=@1",
		"   Name: @1\nNodeAddress : @2\nInitiator Name: @3":    "=@1 =@2 =@3",
		"Hosts, by rack\n\nHOST;IQN;Notes\na;@1\nb;@2;x, y;z":  "a=@1 b=@2",
		"Host name   Initiator name\na @1":                     "a=@1",
	} {
		if got := parsedHosts(text, nil); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestWrongFile: the error for a large file of another kind is short.
func TestWrongFile(t *testing.T) {
	for _, text := range []string{strings.Repeat("123456 ", 100_000), strings.Repeat("a", 100_000), "@" + strings.Repeat("a", 100_000)} {
		if got := parsedHosts(text, nil); !strings.HasPrefix(got, "line 1: ") || len(got) > 200 {
			t.Errorf("%.20q: %.300s", text, got)
		}
	}
}

func TestParseHostsRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"# none\nHost,IQN\n":                "the list has no host",
		"a=":                                "line 1: it has no initiator name",
		"Host,Rack,IQN,Added":               "the list has no host",
		"a,ign.1998-01.com.example:1\nb,@2": "line 1: it has no initiator name",
		"Host,IQN\na,\nb,@2":                "line 2: it has no initiator name",
		"@1\n@2 @3":                         `line 2: it has two iSCSI names, "@2" and "@3"`,
		"a,rack,@1":                         `line 1: it is not clear what the host's name is: write`,
		"Host Rack IQN\na3 @1":              "line 2: it is not clear what the host's name is",
		"kvm1\n@1":                          "line 1: it has no initiator name, and may be a title or belong to line 2",
		"Host,IQN,Notes\na,@1,\"open\nb,@2,19\" rack": "line 2: a quotation mark is misplaced",
		"@hv 01":                     `line 1: it is not clear what the host's name is`,
		"@1\n\n@2\u200b":             `line 3: "@2\u200b" has an invisible character (U+200B)`,
		"\u200b@1":                   "has an invisible character (U+200B)",
		"a,@hv\u00a01":               "has an invisible character (U+00A0)",
		"@hv–1":                      "has a dash (U+2013) in place of a hyphen",
		"a iqn.1991-05.com.micro...": "is cut off",
		"@hv…":                       "is cut off",
		"@ hv01":                     "is cut off",
		"@1@2":                       "is two names joined together",
		"{@1}":                       `has the character '{'`,
		"iqn.1998":                   `line 1: "iqn.1998" is not an iSCSI name`,
		"Host,Notes,IQN\na,\"x\ny\",@1\nb,,@2...": `line 4: "@2..." is cut off`,
	} {
		if got := parsedHosts(text, nil); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestStoredNamesStayUsable: a list can be applied again to a target that has one of its odd names.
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

// TestWideHeader: the work for a row does not grow with the header.
func TestWideHeader(t *testing.T) {
	allocations := func(rows int) float64 {
		text := "Host,IQN" + strings.Repeat(",x", 1000) + strings.Repeat("\na,@1", rows)
		return testing.AllocsPerRun(1, func() { parsedHosts(text, nil) })
	}
	if perRow := (allocations(101) - allocations(1)) / 100; perRow > 500 {
		t.Errorf("a row takes %.0f allocations", perRow)
	}
}
