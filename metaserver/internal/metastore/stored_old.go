package metastore

import "context"

// skipGap returns a number n <= last such that no entry is numbered in (n, last], or 0 if there is no entry up to last.
// The numbers have gaps because earlier releases deleted entry i-100,000 when they stored entry i.
func (a *Audit) skipGap(ctx context.Context, last uint64) (uint64, error) {
	switch oldest, err := a.read(ctx, 0, last); {
	case err != nil || len(oldest) == 0:
		return 0, err
	case len(oldest) < pageRecords:
		return oldest[len(oldest)-1].Number, nil
	}
	return last, nil
}
