package apistate

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// FlattenAdvised reports whether a volume's chain of bases is so long that a program should flatten it.
func FlattenAdvised(v *metav1.Volume) bool {
	return v.GetBase().GetFlatten() == metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED || FlattenRequired(v)
}

// FlattenRequired reports whether a volume has to be flattened before its new snapshots can be cloned.
func FlattenRequired(v *metav1.Volume) bool {
	return v.GetBase().GetFlatten() == metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED
}
