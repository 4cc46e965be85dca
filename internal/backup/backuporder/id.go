package backuporder

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A backup id is the time in UTC and six hexadecimal digits, such as 20261227-103000-4f2a9c.
const (
	idTime = "20060102-150405"
	// IDSuffixes is the number of ids with the same time.
	IDSuffixes = 1 << 24
)

// FormatID returns a backup id. suffix is less than IDSuffixes.
func FormatID(t time.Time, suffix uint64) string {
	return fmt.Sprintf("%s-%06x", t.UTC().Format(idTime), suffix)
}

// ParseID returns the parts of a backup id, and whether it is well formed.
func ParseID(id string) (t time.Time, suffix uint64, ok bool) {
	i := strings.LastIndexByte(id, '-')
	t, timeErr := time.Parse(idTime, id[:max(i, 0)])
	suffix, suffixErr := strconv.ParseUint(id[i+1:], 16, 24)
	return t, suffix, timeErr == nil && suffixErr == nil && id == FormatID(t, suffix)
}
