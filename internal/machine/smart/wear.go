package smart

import "cmp"

// statisticsWear returns ATA's Percentage Used Endurance Indicator, or nil. Unlike the attributes, it is standardized.
func (r *report) statisticsWear() *uint32 {
	const solidStatePage, enduranceOffset = 7, 8
	for _, page := range r.ATAStatistics.Pages {
		for _, entry := range page.Table {
			if page.Number != solidStatePage || entry.Offset != enduranceOffset {
				continue
			}
			if used := counter(entry.Value); used != nil {
				return new(uint32(*used))
			}
		}
	}
	return nil
}

// ataWear returns the wear of a SATA SSD, or nil. The statistic is standardized, so it comes before the attributes, except
// where real drives are known to get it wrong.
func (r *report) ataWear() *uint32 {
	const unsupported = 255 // many older models report it from their first day
	statistic, attribute := r.statisticsWear(), r.attributeWear()
	switch {
	case statistic == nil || attribute == nil:
		return cmp.Or(statistic, attribute)
	case *statistic == unsupported:
		return attribute
	case r.rawValue("Percent_Lifetime_Remain") != nil: // some models leave the statistic at 0
		return new(max(*statistic, *attribute))
	}
	return statistic
}

// wearAttributes are the ATA attributes that give the wear, best first.
var wearAttributes = []struct {
	name string
	id   int // 0 for any
	wear func(attribute) *uint32
}{
	{name: "Percent_Lifetime_Remain", wear: normalizedIsLeft},
	{name: "Percent_Life_Remaining", wear: normalizedIsLeft},
	{name: "Percent_Lifetime_Used", wear: rawIsUsed},
	{name: "Perc_Rated_Life_Used", wear: rawIsUsed},
	{name: "Remaining_Lifetime_Perc", wear: rawIsLeft},
	{name: "SSD_Life_Left", wear: eitherIsLeft},
	{name: "Lifetime_Left", wear: eitherIsLeft},
	// With other ids these two have other scales, some of which count upwards.
	{name: "Wear_Leveling_Count", id: 177, wear: nonzeroIsLeft},
	{name: "Media_Wearout_Indicator", id: 233, wear: nonzeroIsLeft},
}

func (r *report) attributeWear() *uint32 {
	for _, known := range wearAttributes {
		for _, a := range r.ATAAttributes.Table {
			if a.Name != known.name || (known.id != 0 && a.ID != known.id) {
				continue
			}
			if wear := known.wear(a); wear != nil {
				return wear
			}
		}
	}
	return nil
}

func normalizedIsLeft(a attribute) *uint32 {
	if a.Value == nil || *a.Value > 100 {
		return nil
	}
	return new(100 - *a.Value)
}

// nonzeroIsLeft is for the names that smartctl also gives to the attributes of an SSD that it does not know. A real wear
// indicator of these stops at 1.
func nonzeroIsLeft(a attribute) *uint32 {
	if a.Value != nil && *a.Value == 0 {
		return nil
	}
	return normalizedIsLeft(a)
}

func rawIsUsed(a attribute) *uint32 {
	const maxPercent = 1000
	used := a.raw()
	if used == nil || *used > maxPercent {
		return nil
	}
	return new(uint32(*used))
}

// rawIsLeft ignores 0, which is the raw value of an attribute that the firmware does not fill in.
func rawIsLeft(a attribute) *uint32 {
	left := a.raw()
	if left == nil || *left == 0 || *left > 100 {
		return nil
	}
	return new(100 - uint32(*left))
}

// eitherIsLeft is for names whose remaining life is the raw value with some firmware, and the normalized value with other
// firmware. The lower wear counts, so that a new drive is never called worn.
func eitherIsLeft(a attribute) *uint32 {
	normalized, raw := normalizedIsLeft(a), rawIsLeft(a)
	if normalized == nil || (raw != nil && *raw < *normalized) {
		return raw
	}
	return normalized
}
