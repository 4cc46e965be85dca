package trust

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// ReportRevocations describes the ids of revoked credentials that a daemon keeps. wanted means that the metaserver has asked
// for the ids themselves.
func ReportRevocations(ids []uint64, wanted bool) *metav1.RevocationsReport {
	report := &metav1.RevocationsReport{}
	for _, id := range ids {
		report.Sum += id
	}
	if wanted {
		report.List = &metav1.Revocations{Ids: ids}
	}
	return report
}
