package apistate

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// FlattenAdvised reports whether a volume's chain of bases is so long that a program should flatten it.
func FlattenAdvised(v *metav1.Volume) bool {
	return flattenAdvice(v) == metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED || FlattenRequired(v)
}

// FlattenRequired reports whether a volume has to be flattened before its new snapshots can be cloned.
func FlattenRequired(v *metav1.Volume) bool {
	return flattenAdvice(v) == metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED
}

func flattenAdvice(v *metav1.Volume) metav1.FlattenAdvice {
	base := v.GetBase()
	if base.GetFlatten() != metav1.FlattenAdvice_FLATTEN_ADVICE_UNSPECIFIED {
		return base.GetFlatten()
	}
	// Fallback for metaservers up to 0.3.0, which report only the depth. These are the limits of those releases.
	switch {
	case base.GetDepth() >= 8:
		return metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED
	case base.GetDepth() >= 6:
		return metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED
	}
	return metav1.FlattenAdvice_FLATTEN_ADVICE_NOT_NEEDED
}
