package report

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// bytesMax bounds the unpacked size of an archive.
const bytesMax = 256 << 20

// archive is the tar.gz file. All text passes through redact. It is safe for concurrent use.
type archive struct {
	// root is the directory that all files are in.
	root  string
	began time.Time

	mu       sync.Mutex
	out      io.Writer
	zip      *gzip.Writer
	tar      *tar.Writer
	unpacked int
	summary  Summary
	err      error
}

func newArchive(w io.Writer, now time.Time) *archive {
	a := &archive{root: strings.TrimSuffix(FileName(now), ".tar.gz"), began: now, out: w}
	a.zip = gzip.NewWriter(counter{a})
	a.tar = tar.NewWriter(a.zip)
	return a
}

// counter counts the packed bytes.
type counter struct{ a *archive }

func (c counter) Write(p []byte) (int, error) {
	c.a.summary.Bytes += int64(len(p))
	return c.a.out.Write(p)
}

// add adds a file, or lists it as missing if the archive is full.
func (a *archive) add(name string, content []byte) {
	if !strings.HasSuffix(name, ".pprof") { // compressed, and has only the names of functions and files
		content = redact(content)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.unpacked+len(content) > bytesMax {
		a.summary.Missing = append(a.summary.Missing, Missing{name, fmt.Sprintf("the report has reached its limit of %d MiB", bytesMax>>20)})
		return
	}
	a.writeLocked(name, content)
}

func (a *archive) writeLocked(name string, content []byte) {
	a.unpacked += len(content)
	a.summary.Files++
	a.err = cmp.Or(a.err, a.tar.WriteHeader(&tar.Header{Name: path.Join(a.root, name), Mode: 0o600, Size: int64(len(content)), ModTime: a.began.Truncate(time.Second)}))
	_, err := a.tar.Write(content)
	a.err = cmp.Or(a.err, err)
}

// miss records what the archive lacks. Machines supply some of the text.
func (a *archive) miss(what, why string) {
	const textMax = 2000
	clean := func(s string) string {
		s = string(redact([]byte(s)))
		return format.EscapeLines(strings.ReplaceAll(s[:min(len(s), textMax)], "\n", " "))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.summary.Missing = append(a.summary.Missing, Missing{clean(what), clean(why)})
}

var unsafeName = regexp.MustCompile(`^\.|[^A-Za-z0-9._-]`)

// element makes a name from a machine safe as one element of a path.
func element(name string) string {
	return cmp.Or(unsafeName.ReplaceAllString(name[:min(len(name), 80)], "_"), "_")
}

// secrets are the forms that ashlar's secrets have. No daemon logs one, but an administrator may paste one into the wrong
// place, where an error message quotes it. The replacements keep JSON valid.
var secrets = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----[A-Za-z0-9+/=\s\\]*`), "REDACTED"},
	{regexp.MustCompile(`ashlar1\.[A-Za-z0-9_-]+`), "REDACTED"},                                    // a token
	{regexp.MustCompile(`[0-9a-fA-F]{48,}`), "REDACTED"},                                           // the secret of a token; the seal key
	{regexp.MustCompile(`(://|^|[\s"'\[])[^\s"'\\/@:\[]+:[^\s"\\/@][^\s"\\@]*@`), "${1}REDACTED@"}, // USER:PASSWORD@HOST
	{regexp.MustCompile(`(https?://[^\s"\\/?]+[/?])[^\s"\\]+`), "${1}REDACTED"},                    // the path of a webhook
	{regexp.MustCompile(`(?i)((?:secret|password|token)\\*": ?\\*")[^"\\]+`), "${1}REDACTED"},
}

func redact(text []byte) []byte {
	for _, s := range secrets {
		text = s.pattern.ReplaceAll(text, []byte(s.with))
	}
	return text
}
