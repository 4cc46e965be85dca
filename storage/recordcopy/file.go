package recordcopy

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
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

var nameForm = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^records-(\d{8}T\d{6}Z)-(\d{1,19})-(\d{1,19})-([0-9a-f]{16})\.gz$`)
})

// Name returns the file's name.
func (f *File) Name() string {
	return fmt.Sprintf("records-%s-%d-%d-%x.gz", f.Time.UTC().Format(timeForm), f.Term, f.Revision, f.Content[:])
}

// parse parses a file name. ok is false if it is not the name of a copy.
func parse(name string) (f File, ok bool) {
	m := nameForm().FindStringSubmatch(name)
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

// Limits is the retention policy for copies other than the newest, and the last ones before restores.
type Limits struct {
	// Hours and Days are the numbers of hourly and daily copies to keep. The last copy of each hour or day is kept, and
	// periods without a copy do not count.
	Hours, Days int
	// Bytes limits the total size of the copies, not counting the last ones before restores.
	Bytes int64
}

const (
	// restoreGap is an increase of the term that indicates a metadata restore. A restore adds twice as much, but to the
	// term of the older metadata.
	restoreGap = 1 << 25
	// restoresKept is the number of recent restores, and of days with a restore, whose preceding copy is kept.
	restoresKept = 8
)

// restoredBetween reports whether older metadata may have returned between two consecutive copies.
func restoredBetween(before, after File) bool {
	return after.Term-before.Term >= restoreGap || after.Revision < before.Revision
}

// day returns the start of the day of a copy, in UTC.
func (f *File) day() time.Time { return f.Time.UTC().Truncate(24 * time.Hour) }

// beforeRestores returns the copies to keep because each was the last one before a restore. A day's first restore counts
// separately, so that a series of them does not displace the original history. files must be sorted newest first.
func beforeRestores(files []File) (kept []File) {
	var all []File
	for i := 1; i < len(files); i++ {
		if restoredBetween(files[i], files[i-1]) {
			all = append(all, files[i])
		}
	}

	days := 0
	for i, f := range all {
		firstOfDay := i == len(all)-1 || !all[i+1].day().Equal(f.day())
		if i < restoresKept || firstOfDay && days < restoresKept {
			kept = append(kept, f)
		}
		if firstOfDay {
			days++
		}
	}
	return kept
}

// superfluous returns the copies to remove. files must be sorted newest first.
func (l Limits) superfluous(files []File) (out []File) {
	exempt := beforeRestores(files)
	var hours, days []time.Time
	var size int64
	for i, f := range files {
		if slices.Contains(exempt, f) {
			continue
		}

		hour := f.Time.UTC().Truncate(time.Hour)
		keep := i == 0
		if !slices.Contains(hours, hour) && len(hours) < l.Hours {
			hours = append(hours, hour)
			keep = true
		}
		if !slices.Contains(days, f.day()) && len(days) < l.Days {
			days = append(days, f.day())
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
