package smart

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

const (
	passed   = `"smart_status": {"passed": true}`
	failed   = `"smart_status": {"passed": false}`
	hardDisk = `"rotation_rate": 7200`
	noSMART  = `state: "unknown" reason: "does not report its health: if it is virtual, or behind a RAID controller or USB, ` +
		`check the physical drives there"`
)

func object(fields ...string) string { return "{" + strings.Join(fields, ", ") + "}" }

func attributes(rows ...string) string {
	return `"ata_smart_attributes": {"revision": 16, "table": [` + strings.Join(rows, ", ") + `]}`
}

func row(id int, name string, value int, raw string) string {
	return fmt.Sprintf(`{"id": %d, "name": %q, "value": %d, "when_failed": "", "raw": {"value": 281474976710655, "string": %q}}`,
		id, name, value, raw)
}

func failedRow(name, when string, prefailure bool) string {
	return fmt.Sprintf(`{"name": %q, "value": 5, "thresh": 10, "when_failed": %q, "flags": {"prefailure": %t}}`, name, when, prefailure)
}

func nvmeStatus(bits int) string {
	return fmt.Sprintf(`"smart_status": {"passed": %t, "nvme": {"value": %d}}`, bits == 0, bits)
}

func scsiStatus(asc, ascq int, text string) string {
	return fmt.Sprintf(`"smart_status": {"passed": false, "scsi": {"asc": %d, "ascq": %d, "ie_string": %q}}`, asc, ascq, text)
}

func message(severity, text string) string {
	return fmt.Sprintf(`"smartctl": {"version": [7, 3], "messages": [{"string": %q, "severity": %q}]}`, text, severity)
}

// samples have the names and types of fields that the source of smartctl 7.0 to 7.5 writes. Their values are invented.
var samples = []struct {
	name   string
	output string
	status int
	want   string
}{
	{
		name: "SATA hard disk with an old error, and a hot day in its past", status: 32 | 64,
		output: object(`"model_name": "HD 4000", "serial_number": "Z1"`, hardDisk, passed,
			`"temperature": {"current": 38}, "power_on_time": {"hours": 31000}, "ata_smart_error_log": {"summary": {"count": 3}}`,
			attributes(row(1, "Raw_Read_Error_Rate", 80, "103829104"), row(5, "Reallocated_Sector_Ct", 100, "99 (0 12)"),
				row(187, "Reported_Uncorrect", 97, "3"), failedRow("Airflow_Temperature_Cel", "past", false),
				row(197, "Current_Pending_Sector", 100, "9"))),
		want: `model: "HD 4000" serial: "Z1" state: "ok" temperature_celsius: 38 power_on_hours: 31000
			media_errors: 3 reallocated_sectors: 99 pending_sectors: 9`,
	},
	{
		name: "pending sectors", output: object(hardDisk, passed, attributes(row(197, "Current_Pending_Sector", 100, "10"))),
		want: `state: "failing" reason: "has 10 sectors that it cannot read" pending_sectors: 10`,
	},
	{
		name: "reallocated sectors", output: object(hardDisk, passed, attributes(row(5, "Reallocated_Sector_Ct", 98, "100"))),
		want: `state: "failing" reason: "has replaced 100 bad sectors" reallocated_sectors: 100`,
	},
	{
		name:   "SSD with retired blocks, and another meaning of attribute 197",
		output: object(`"rotation_rate": 0`, passed, attributes(row(5, "Reallocated_Sector_Ct", 99, "2048"), row(197, "Not_In_Use", 100, "77"))),
		want:   `state: "ok" reallocated_sectors: 2048`,
	},
	{name: "failed self-assessment", status: 8, output: object(failed), want: `state: "failing" reason: "predicts its own failure"`},
	{
		name: "failed attribute", status: 8 | 16, output: object(failed, attributes(failedRow("Spin_Retry_Count", "now", true))),
		want: `state: "failing" reason: "has reached its maker's limit for Spin_Retry_Count"`,
	},
	{
		name: "attributes that predict no failure", status: 32, want: `state: "ok"`,
		output: object(passed, attributes(failedRow("Temperature_Celsius", "now", true), failedRow("Load_Cycle_Count", "now", false),
			failedRow("Seek_Error_Rate", "past", true))),
	},
	{name: "a log cannot be read", status: 4, output: object(message("error", "Read log failed"), passed), want: `state: "ok"`},
	{name: "an old self-test has failed", status: 128, output: object(passed), want: `state: "ok"`},
	{
		name: "device statistics come before attributes",
		output: object(passed, attributes(row(177, "Wear_Leveling_Count", 50, "900")),
			`"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "value": 90}]}]}`),
		want: `state: "worn" reason: "has used 90 % of its rated life" wear_percent: 90`,
	},
	{
		name: "a statistic of 255 beside an attribute",
		output: object(passed, attributes(row(233, "Media_Wearout_Indicator", 100, "0")),
			`"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "value": 255}]}]}`),
		want: `state: "ok" wear_percent: 0`,
	},
	{
		name:   "a statistic of 255 alone",
		output: object(passed, `"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "value": 255}]}]}`),
		want:   `state: "worn" reason: "has used 255 % of its rated life" wear_percent: 255`,
	},
	{
		name: "a statistic that stays at 0",
		output: object(passed, attributes(row(202, "Percent_Lifetime_Remain", 3, "97")),
			`"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "value": 0}]}]}`),
		want: `state: "worn" reason: "has used 97 % of its rated life" wear_percent: 97`,
	},
	{
		name: "an ambiguous attribute does not raise the statistic",
		output: object(passed, attributes(row(177, "Wear_Leveling_Count", 1, "900")),
			`"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "value": 4}]}]}`),
		want: `state: "ok" wear_percent: 4`,
	},
	{
		name: "invalid device statistics",
		output: object(passed, attributes(row(177, "Wear_Leveling_Count", 11, "900")),
			`"ata_device_statistics": {"pages": [{"number": 7, "table": [{"offset": 8, "flags": {"valid": false}}]}]}`),
		want: `state: "ok" wear_percent: 89`,
	},
	{
		name: "no life left", output: object(passed, attributes(row(202, "Percent_Lifetime_Remain", 0, "104"))),
		want: `state: "worn" reason: "has used 100 % of its rated life" wear_percent: 100`,
	},
	{name: "raw used", output: object(passed, attributes(row(202, "Percent_Lifetime_Used", 0, "7"))), want: `state: "ok" wear_percent: 7`},
	{name: "raw left", output: object(passed, attributes(row(169, "Remaining_Lifetime_Perc", 100, "70"))), want: `state: "ok" wear_percent: 30`},
	{name: "left in raw", output: object(passed, attributes(row(231, "SSD_Life_Left", 2, "98"))), want: `state: "ok" wear_percent: 2`},
	{name: "left in value", output: object(passed, attributes(row(231, "SSD_Life_Left", 96, "1"))), want: `state: "ok" wear_percent: 4`},
	{
		name: "wear attributes with other scales", want: `state: "ok"`,
		output: object(passed, attributes(row(230, "Media_Wearout_Indicator", 1, "0x010a"), row(173, "Wear_Leveling_Count", 3, "5"),
			row(177, "Wear_Leveling_Count", 0, "0"), row(233, "Media_Wearout_Indicator", 200, "0"))),
	},
	{
		name: "NVMe",
		output: object(`"model_name": "NV  1\n", "serial_number": "S5"`, nvmeStatus(0), `"temperature": {"current": -5}`,
			`"nvme_smart_health_information_log": {"percentage_used": 0, "media_errors": 2, "num_err_log_entries": 4711}`),
		want: `model: "NV 1" serial: "S5" state: "ok" temperature_celsius: -5 wear_percent: 0 media_errors: 2`,
	},
	{
		name:   "NVMe beyond its life, with a nonsensical counter",
		output: object(nvmeStatus(0), `"nvme_smart_health_information_log": {"percentage_used": 255, "media_errors": 18446744073709551616000}`),
		want:   `state: "worn" reason: "has used 255 % of its rated life" wear_percent: 255`,
	},
	{name: "hot NVMe", status: 8, output: object(nvmeStatus(2)), want: `state: "ok"`},
	{name: "hot NVMe without spares", status: 8, output: object(nvmeStatus(3)), want: `state: "failing" reason: "has almost no spare blocks left"`},
	{name: "read-only NVMe", status: 8, output: object(nvmeStatus(12)), want: `state: "failing" reason: "has become read-only"`},
	{name: "new NVMe warning", status: 8, output: object(nvmeStatus(64)), want: `state: "failing" reason: "reports the critical warning 0x40"`},
	{
		name: "SAS",
		output: object(`"scsi_model_name": "ACME S1", "serial_number": "W4", "smart_support": {"available": true, "enabled": true}`, passed,
			`"scsi_percentage_used_endurance_indicator": 12, "scsi_grown_defect_list": 4, "scsi_pending_defects": {"count": 1}`,
			`"scsi_error_counter_log": {"read": {"total_errors_corrected": 9000, "gigabytes_processed": "1.500", "total_uncorrected_errors": 2},
				"verify": {"total_uncorrected_errors": 1}}`),
		want: `model: "ACME S1" serial: "W4" state: "ok" wear_percent: 12 reallocated_sectors: 4 pending_sectors: 1 media_errors: 3`,
	},
	{
		name: "SAS prediction", status: 8, output: object(scsiStatus(0x5d, 0, "FAILURE PREDICTION THRESHOLD EXCEEDED")),
		want: `state: "failing" reason: "predicts its own failure (failure prediction threshold exceeded)"`,
	},
	{name: "SAS test", status: 8, output: object(scsiStatus(0x5d, 0xff, "FAILURE PREDICTION THRESHOLD EXCEEDED (FALSE)")), want: `state: "ok"`},
	{name: "hot SAS", status: 8, output: object(scsiStatus(0x0b, 1, "WARNING - SPECIFIED TEMPERATURE EXCEEDED")), want: `state: "ok"`},
	{
		name: "SMART is off", output: object(`"smart_support": {"available": true, "enabled": false}`, passed),
		want: `state: "unknown" reason: 'has SMART turned off: run "smartctl --smart=on /dev/sdx" on its machine'`,
	},
	{name: "virtual SCSI disk", output: object(`"smart_support": {"available": false}, "temperature": {"current": 0}`), want: noSMART},
	{name: "virtio disk", status: 1, output: object(message("error", "/dev/vda: Unable to detect device type")), want: noSMART},
	{
		name: "RAID", status: 2, output: object(message("error", "DELL or MegaRaid controller, please try adding '-d megaraid,N'")),
		want: `state: "unknown" reason: "is behind a RAID controller: check it with the controller's tools"`,
	},
	{
		name: "standby", status: exitAsleep, output: object(message("information", "Device is in STANDBY mode, exit(3)")),
		want: `state: "unknown" reason: "is in standby, and is checked when it is in use again"`,
	},
	{
		name: "pulled", status: 2, output: object(message("error", "No such device")),
		want: `state: "unknown" reason: 'could not be checked (No such device): run "smartctl --all /dev/sdx" on its machine'`,
	},
	{
		name: "smartctl 6", status: 1, output: "=======> UNRECOGNIZED OPTION: json",
		want: `state: "unknown" reason: "could not be checked (smartctl's output is not the JSON of smartmontools 7.0 or later): "
			'run "smartctl --all /dev/sdx" on its machine'`,
	},
}

func TestInterpret(t *testing.T) {
	for _, sample := range samples {
		t.Run(sample.name, func(t *testing.T) {
			want := &metav1.DriveHealth{}
			if err := prototext.Unmarshal([]byte(`device: "/dev/sdx" `+sample.want), want); err != nil {
				t.Fatal(err)
			}
			got := &metav1.DriveHealth{Device: "/dev/sdx"}
			interpret(got, []byte(sample.output), sample.status)
			if !proto.Equal(got, want) {
				t.Errorf("got  %v\nwant %v", got, want)
			}
		})
	}
}

// FuzzInterpret checks that any output gives a short message that can be sent, with a reason unless the drive is ok.
func FuzzInterpret(f *testing.F) {
	for _, sample := range samples {
		f.Add([]byte(sample.output), byte(sample.status))
	}
	f.Fuzz(func(t *testing.T, output []byte, status byte) {
		health := &metav1.DriveHealth{Device: "/dev/sdx"}
		interpret(health, output, int(status))
		if wire, err := proto.Marshal(health); err != nil || len(wire) > 2048 {
			t.Fatalf("%d bytes, %v: %v", len(wire), err, health)
		}
		if (health.State == apistate.DriveOK) != (health.Reason == "") {
			t.Fatalf("the state and the reason disagree: %v", health)
		}
		if strings.ContainsAny(health.Model+health.Serial+health.Reason, "\x00\n\r\x1b") {
			t.Fatalf("control characters: %v", health)
		}
	})
}
