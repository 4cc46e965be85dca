package recordcopy

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// Content is a hash of the records in a copy.
type Content [8]byte

// File describes a copy.
type File struct {
	Time           time.Time
	Term, Revision int64
	Content        Content
	// Size is in bytes.
	Size int64
}

const timeForm = "20060102T150405Z"

var nameForm = regexp.MustCompile(`^records-(\d{8}T\d{6}Z)-(\d{1,19})-(\d{1,19})-([0-9a-f]{16})\.gz$`)

// Name returns the file's name.
func (f *File) Name() string {
	return fmt.Sprintf("records-%s-%d-%d-%x.gz", f.Time.UTC().Format(timeForm), f.Term, f.Revision, f.Content[:])
}

// parse parses a file name. ok is false if it is not the name of a copy.
func parse(name string) (f File, ok bool) {
	m := nameForm.FindStringSubmatch(name)
	if m == nil {
		return f, false
	}
	var errs [3]error
	f.Time, errs[0] = time.Parse(timeForm, m[1])
	f.Term, errs[1] = strconv.ParseInt(m[2], 10, 64)
	f.Revision, errs[2] = strconv.ParseInt(m[3], 10, 64)
	b, _ := hex.DecodeString(m[4]) // validated by nameForm
	copy(f.Content[:], b)
	return f, errs == [3]error{}
}

// newestFirst orders copies.
func newestFirst(a, b File) int {
	return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Revision, a.Revision), b.Time.Compare(a.Time))
}

// Limits is the retention policy for copies other than the newest.
type Limits struct {
	// Hours and Days are the numbers of hourly and daily copies to keep. The last copy of each hour or day is kept, and
	// periods without a copy do not count.
	Hours, Days int
	// Bytes limits the total size of all copies.
	Bytes int64
}

// restoreStep is the minimum increase of the term after a metadata restore.
const restoreStep = 1 << 26

// period is an hour or a day. Copies from before and after a restore are never in one period: the wrong file may have
// been restored.
type period struct {
	restores int
	begin    time.Time
}

// superfluous returns the copies to remove. files must be sorted newest first.
func (l Limits) superfluous(files []File) (out []File) {
	var hours, days []period
	var size int64
	restores := 0
	for i, f := range files {
		if i > 0 && files[i-1].Term-f.Term >= restoreStep {
			restores++
		}
		hour := period{restores, f.Time.UTC().Truncate(time.Hour)}
		day := period{restores, f.Time.UTC().Truncate(24 * time.Hour)}
		keep := i == 0
		if !slices.Contains(hours, hour) && len(hours) < l.Hours {
			hours = append(hours, hour)
			keep = true
		}
		if !slices.Contains(days, day) && len(days) < l.Days {
			days = append(days, day)
			keep = true
		}
		if i > 0 && size+f.Size > l.Bytes {
			keep = false
		}
		if keep {
			size += f.Size
		} else {
			out = append(out, f)
		}
	}
	return out
}
