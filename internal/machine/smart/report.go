package smart

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// report has the used fields of smartctl's output. Counters are float64, because those of NVMe have 128 bits.
type report struct {
	Smartctl struct {
		Messages []struct {
			String   string `json:"string"`
			Severity string `json:"severity"`
		} `json:"messages"`
	} `json:"smartctl"`
	ModelName     string `json:"model_name"`
	SCSIModelName string `json:"scsi_model_name"` // 7.3 and 7.4 have only this name for a SAS drive
	SerialNumber  string `json:"serial_number"`
	RotationRate  int    `json:"rotation_rate"` // 0 for an SSD
	Support       struct {
		Enabled *bool `json:"enabled"`
	} `json:"smart_support"` // since 7.3
	Status struct {
		Passed *bool `json:"passed"`
		NVMe   struct {
			Value int `json:"value"`
		} `json:"nvme"`
		SCSI struct {
			ASC  int    `json:"asc"`
			ASCQ int    `json:"ascq"`
			Text string `json:"ie_string"`
		} `json:"scsi"`
	} `json:"smart_status"`
	Temperature struct {
		Current int32 `json:"current"` // also 0 for a SCSI disk without a sensor
	} `json:"temperature"`
	PowerOnTime struct {
		Hours *float64 `json:"hours"`
	} `json:"power_on_time"`

	NVMe struct {
		PercentageUsed *uint32  `json:"percentage_used"`
		MediaErrors    *float64 `json:"media_errors"`
	} `json:"nvme_smart_health_information_log"`

	SCSIWear         *uint32  `json:"scsi_percentage_used_endurance_indicator"`
	SCSIGrownDefects *float64 `json:"scsi_grown_defect_list"`
	SCSIPending      struct {
		Count *float64 `json:"count"`
	} `json:"scsi_pending_defects"` // since 7.3
	SCSIErrors map[string]struct {
		Uncorrected float64 `json:"total_uncorrected_errors"`
	} `json:"scsi_error_counter_log"` // read, write and verify

	ATAAttributes struct {
		Table []attribute `json:"table"`
	} `json:"ata_smart_attributes"`
	ATAStatistics struct {
		Pages []struct {
			Number int `json:"number"`
			Table  []struct {
				Offset int      `json:"offset"`
				Value  *float64 `json:"value"`
			} `json:"table"`
		} `json:"pages"`
	} `json:"ata_device_statistics"`
}

// attribute is a SMART attribute of an ATA drive.
type attribute struct {
	ID         int     `json:"id"`
	Name       string  `json:"name"`
	Value      *uint32 `json:"value"` // normalized: usually 100 when new, and lower is worse
	WhenFailed string  `json:"when_failed"`
	Flags      struct {
		Prefailure bool `json:"prefailure"`
	} `json:"flags"`
	Raw struct {
		String string `json:"string"`
	} `json:"raw"`
}

// raw returns the number that smartctl prints first, or nil. The field raw.value may have other counters in its upper bytes.
func (a attribute) raw() *uint64 {
	first, _, _ := strings.Cut(a.Raw.String, " ")
	first, _, _ = strings.Cut(first, "/")
	n, err := strconv.ParseUint(first, 10, 64)
	if err != nil {
		return nil
	}
	return &n
}

// copyValues sets the fields of health that need no judgement.
func (r *report) copyValues(health *metav1.DriveHealth) {
	health.Model = printable(cmp.Or(r.ModelName, r.SCSIModelName))
	health.Serial = printable(r.SerialNumber)
	if r.Temperature.Current != 0 {
		health.TemperatureCelsius = new(r.Temperature.Current)
	}
	health.PowerOnHours = counter(r.PowerOnTime.Hours)
	health.WearPercent = cmp.Or(r.NVMe.PercentageUsed, r.SCSIWear, r.ataWear())
	health.MediaErrors = cmp.Or(counter(r.NVMe.MediaErrors), r.scsiErrors(),
		r.rawValue("Reported_Uncorrect", "Reported_Uncorr_Errors", "Uncorrectable_Error_Cnt", "Uncorrectable_ECC_Ct"))
	health.ReallocatedSectors = cmp.Or(counter(r.SCSIGrownDefects),
		r.rawValue("Reallocated_Sector_Ct", "Reallocate_NAND_Blk_Cnt", "Reallocated_Block_Count", "Retired_Block_Count"))
	health.PendingSectors = cmp.Or(counter(r.SCSIPending.Count), r.rawValue("Current_Pending_Sector", "Pending_Sector_Count"))
}

func (r *report) scsiErrors() *uint64 {
	if len(r.SCSIErrors) == 0 {
		return nil
	}
	var sum float64
	for _, errors := range r.SCSIErrors {
		sum += errors.Uncorrected
	}
	return counter(&sum)
}

// rawValue returns the raw value of the first attribute that has one of the names, or nil.
func (r *report) rawValue(names ...string) *uint64 {
	for _, a := range r.ATAAttributes.Table {
		if slices.Contains(names, a.Name) {
			return a.raw()
		}
	}
	return nil
}

// counter returns nil for a value that is absent, or too large to be true.
func counter(value *float64) *uint64 {
	if value == nil || *value < 0 || *value > math.MaxUint32 {
		return nil
	}
	return new(uint64(*value))
}

// printable makes one short line of a text that comes from a drive.
func printable(text string) string {
	const maxRunes = 120
	words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	runes := []rune(strings.Join(words, " "))
	return string(runes[:min(len(runes), maxRunes)])
}
