package transcript

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	Isolate()
	m.Run()
}

func TestTranscripts(t *testing.T) { Run(t, "testdata/*.txt") }

func TestRecordRuns(t *testing.T) {
	file := filepath.Join(t.TempDir(), "record.txt")
	Test(t, "cluster small open workers=0", func(t *testing.T, s *Script) {
		s.Comment("two\nlines")
		s.Must("ashlar volume create %s --size 1GiB >/dev/null", "data")
		s.Must("cat > %s/text\nfirst\n\nthird", s.Dir)
		if got := s.Must("cat $DIR/text"); got != "first\n\nthird\n" {
			t.Errorf("got %q", got)
		}
		if r := s.Do("ashlar volume show none"); r.Status != 1 || r.Err == nil || !strings.HasPrefix(r.Stderr, "ashlar: ") {
			t.Errorf("got %+v", r)
		}
		s.Must("write data a")
		if err := os.WriteFile(file, []byte(s.String()), 0o600); err != nil {
			t.Fatal(err)
		}
		for step, want := range map[string]string{
			"verify data b":                   "offset 0 differs from pattern b, and has the label of pattern a of offset 0",
			"verify data a 0 128KiB":          "offset 65536 differs from pattern a, and has zeros",
			"wait 1s echo a | grep b":         "waited 1s: no line matches b",
			"wait 1s ashlar volume show none": "waited 1s: ",
			"alarm disk-full":                 "the alarms are:",
			"echo {} | json name":             "the output has no name",
			"echo NAME | columns SIZE":        "the table has no column SIZE",
		} {
			if r := s.Do(step); r.Err == nil || isCommandError(r.Err) || !strings.HasPrefix(r.Err.Error(), want) {
				t.Errorf("%s: got %v, want %s", step, r.Err, want)
			}
		}
	})
	Run(t, file)
}
