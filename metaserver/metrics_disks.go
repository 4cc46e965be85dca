package metaserver

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

var (
	diskStateDesc = desc("disk_state", "1 for the state of a disk: ok, slow, failed, missing, down, draining, drained, removing, replaced or unknown.",
		"disk", "machine", "state")
	diskHealthDesc = desc("disk_health", "1 for the health of a disk's worst drive: ok, worn, failing or unknown.", "disk", "machine", "health")

	driveWearDesc        = driveDesc("wear_ratio", "Used part of an SSD's rated life. It can exceed 1.")
	driveTemperatureDesc = driveDesc("temperature_celsius", "Temperature of a drive.")
	driveErrorsDesc      = driveDesc("media_errors_total", "Reads and writes that a drive could not complete.")
	driveReallocatedDesc = driveDesc("reallocated_sectors", "Sectors that a drive has replaced with spare ones.")
	drivePendingDesc     = driveDesc("pending_sectors", "Sectors that a drive cannot read at present.")

	diskDescs = []*prometheus.Desc{diskStateDesc, diskHealthDesc, driveWearDesc, driveTemperatureDesc, driveErrorsDesc, driveReallocatedDesc, drivePendingDesc}
)

func driveDesc(name, help string) *prometheus.Desc {
	return desc("drive_"+name, help+" It is absent if SMART does not report it.", "disk", "machine", "device", "model", "serial")
}

// collectDisks sends the state of each disk, and what SMART says about its drives.
func collectDisks(disks []*metav1.Disk, ch chan<- prometheus.Metric) {
	for _, d := range disks {
		id := strconv.FormatUint(d.GetId(), 10)
		ch <- prometheus.MustNewConstMetric(diskStateDesc, prometheus.GaugeValue, 1, id, d.GetMachine(), d.GetState())
		ch <- prometheus.MustNewConstMetric(diskHealthDesc, prometheus.GaugeValue, 1, id, d.GetMachine(), d.GetHealth())
		sent := map[string]bool{} // a report may repeat a device, but a scrape must not
		for _, h := range d.GetDrives() {
			if !sent[h.GetDevice()] {
				collectDrive(h, []string{id, d.GetMachine(), h.GetDevice(), h.GetModel(), h.GetSerial()}, ch)
			}
			sent[h.GetDevice()] = true
		}
	}
}

func collectDrive(h *metav1.DriveHealth, labels []string, ch chan<- prometheus.Metric) {
	send := func(reported bool, d *prometheus.Desc, kind prometheus.ValueType, v float64) {
		if reported {
			ch <- prometheus.MustNewConstMetric(d, kind, v, labels...)
		}
	}
	send(h.WearPercent != nil, driveWearDesc, prometheus.GaugeValue, float64(h.GetWearPercent())/100)
	send(h.TemperatureCelsius != nil, driveTemperatureDesc, prometheus.GaugeValue, float64(h.GetTemperatureCelsius()))
	send(h.MediaErrors != nil, driveErrorsDesc, prometheus.CounterValue, float64(h.GetMediaErrors()))
	send(h.ReallocatedSectors != nil, driveReallocatedDesc, prometheus.GaugeValue, float64(h.GetReallocatedSectors()))
	send(h.PendingSectors != nil, drivePendingDesc, prometheus.GaugeValue, float64(h.GetPendingSectors()))
}
