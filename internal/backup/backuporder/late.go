package backuporder

import "time"

// A backup has a quarter of its schedule's interval to arrive, within these bounds.
const graceMin, graceMax = 10 * time.Minute, 6 * time.Hour

// Late reports whether the newest protected snapshot of a volume is older than the interval of its schedule allows. It is the
// rule for both a cluster that makes backups and a standby that applies them, whatever their jobs are doing.
//
// A snapshot that is further in the future than that grace is late too. A wrong clock must not hide that no backups arrive.
func Late(taken, now time.Time, interval time.Duration) bool {
	grace := min(max(interval/4, graceMin), graceMax)
	age := now.Sub(taken)
	return age > interval+grace || age < -grace
}
